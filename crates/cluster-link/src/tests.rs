use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use crate::{Admission, Key, Keyring, Port, Refusal, accept, connect, raw_keys};

/// A ring with the keys of these tokens, the current one first.
fn ring(tokens: &str) -> Arc<Keyring> {
    let mut keys = tokens.split(' ').map(Key::of_token);
    let keyring = Keyring::new(keys.next().unwrap());
    keyring.keep_former(keys);
    keyring
}

async fn listener() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    (listener, address)
}

async fn serve(listener: TcpListener, keyring: &Arc<Keyring>, port: Port) -> io::Result<Admission> {
    let mut accepted = accept(keyring, port, listener.accept().await?.0, None).await?;
    assert_eq!(accepted.stream.read_u8().await?, 7);
    accepted.admission.ok_or_else(|| io::Error::other("no key"))
}

async fn dial(address: SocketAddr, keyring: &Keyring, port: Port) -> Result<(), Option<Refusal>> {
    let socket = TcpStream::connect(address).await.unwrap();
    let stream = connect(keyring, port, socket, None).await;
    let mut stream = stream.map_err(|error| Refusal::of(&error))?;
    stream.write_u8(7).await.unwrap();
    stream.flush().await.unwrap();
    Ok(())
}

async fn admitted(client: &Keyring, server: &Arc<Keyring>) -> Option<Admission> {
    let (listener, address) = listener().await;
    let (served, dialled) = tokio::join!(
        serve(listener, server, Port::Server),
        dial(address, client, Port::Server)
    );
    let expected = served.as_ref().map(drop).map_err(|_refused| Refusal::OtherToken);
    assert_eq!(dialled, expected.map_err(Some));
    assert_eq!(client.last_answer(address), Some(expected));
    served.ok()
}

/// Members of different releases must derive the same. The values are from OpenSSL's HKDF.
#[test]
fn a_token_has_the_same_key_in_every_release() {
    let key = Key::of_token("0123456789abcdef0123456789abcdef");
    assert_eq!(key.to_saved(), "F5quT_81o83NGxk0rHx9Pf99Hh6q8Tq5Ayx5Y_tuh6w");
    assert_eq!(Key::of_saved(&key.to_saved()).unwrap().id(), "wYVOI4bkneJS");
    assert!(Key::of_saved("c2hvcnQ").is_none());
}

#[test]
fn a_signature_is_valid_only_for_its_key_purpose_and_message() {
    let [key, other] = ["one", "two"].map(Key::of_token);
    let signature = key.sign("a", b"bc").into_bytes();
    assert!(key.has_signed("a", b"bc", &signature));
    assert!(!other.has_signed("a", b"bc", &signature));
    assert!(!key.has_signed("ab", b"c", &signature) && !key.has_signed("a", b"bc", b""));
}

#[tokio::test]
async fn two_ends_connect_if_they_have_any_key_in_common() {
    for (client, server, connects) in [
        ("a", "a", true),
        ("a", "b", false),
        ("b a", "a", true),
        ("a", "b a", true),
        ("b a", "c a", true),
        ("a b", "b a", true),
        ("b c", "d a", false),
    ] {
        let admission = admitted(&ring(client), &ring(server)).await;
        assert_eq!(admission.is_some(), connects, "{client} to {server}");
    }
}

#[tokio::test]
async fn a_client_that_knows_only_the_id_of_the_key_is_refused() {
    let (listener, address) = listener().await;
    let server = ring("a");
    let mut config = raw_keys::client(server.keys()).unwrap();
    let own = Arc::clone(&Key::of_token("b").shown);
    config.client_auth_cert_resolver = Arc::new(rustls::client::AlwaysResolvesClientRawPublicKeys::new(own));
    config.alpn_protocols = vec![format!("hearth/1 admin {}", server.current().id()).into_bytes()];
    let client = async {
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let socket = TcpStream::connect(address).await.unwrap();
        connector.connect(address.ip().into(), socket).await.unwrap()
    };
    let (served, _stream) = tokio::join!(serve(listener, &server, Port::Admin), client);
    assert!(served.unwrap_err().to_string().contains("UnknownIssuer"));
}

#[tokio::test]
async fn a_forwarded_connection_reaches_only_an_admin_port() {
    for (wanted, reached, connects) in [
        (Port::Server, Port::Server, false),
        (Port::Server, Port::Admin, false),
        (Port::Admin, Port::Server, false),
        (Port::Admin, Port::Admin, true),
    ] {
        let keyring = ring("a");
        let (target, behind) = listener().await;
        let (relay, address) = listener().await;
        tokio::spawn(async move {
            let mut near = relay.accept().await?.0;
            tokio::io::copy_bidirectional(&mut near, &mut TcpStream::connect(behind).await?).await
        });
        let (served, dialled) =
            tokio::join!(serve(target, &keyring, reached), dial(address, &keyring, wanted));
        assert_eq!((served.is_ok(), dialled.is_ok()), (connects, connects));
    }
}

#[tokio::test]
async fn a_peer_that_waits_for_an_empty_line_refuses_at_once() {
    let (listener, address) = listener().await;
    let plain = async {
        let mut socket = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            assert_ne!(socket.read_until(b'\n', &mut head).await.unwrap(), 0);
        }
        socket.write_all(b"ERROR\r\n").await.unwrap();
        socket
    };
    let keyring = ring("a");
    let (_socket, dialled) = tokio::join!(plain, dial(address, &keyring, Port::Admin));
    assert_eq!(dialled, Err(Some(Refusal::NoLink)));
}

#[tokio::test]
async fn a_connection_outlasts_its_key_only_while_its_machine_stays() {
    let server = ring("a");
    let first = admitted(&ring("a"), &server).await.unwrap();
    server.replace(Key::of_token("b"));
    assert!(first.is_valid() && admitted(&ring("a"), &server).await.is_some());

    server.forget_former(&Key::of_token("a"), BTreeSet::new());
    assert_eq!(server.keys().len(), 2, "that rotation has been overtaken");
    server.forget_former(&server.current(), [Ipv4Addr::LOCALHOST.into()].into());
    assert!(first.is_valid() && admitted(&ring("a"), &server).await.is_none());

    server.replace(Key::of_token("c"));
    let current = admitted(&ring("c b"), &server).await.unwrap();
    server.forget_former(&server.current(), BTreeSet::new());
    assert!(!first.is_valid() && current.is_valid());
}

#[test]
fn many_unfinished_rotations_keep_the_oldest_key_and_a_router_keeps_none() {
    let ids = |keyring: &Keyring| Vec::from_iter(keyring.keys().iter().map(|key| key.id().to_owned()));
    let member = ring("a");
    let router = Keyring::new(Key::of_token("a"));
    for token in ["b", "c", "d", "e", "f"] {
        member.replace(Key::of_token(token));
        router.replace(Key::of_token(token));
    }
    assert_eq!(ids(&member), ids(&ring("f c b a")));
    assert_eq!(ids(&router), ids(&ring("f")));
}
