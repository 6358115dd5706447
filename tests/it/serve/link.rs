//! Lets the tests' plain client use the link of members.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use cluster_link::{Key, Keyring, Port};
use tokio::net::TcpStream;

/// An address that passes one connection on to `server` with `token`. It closes that if the server refuses the token.
pub(super) fn relay(server: SocketAddr, token: &str) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let address = listener.local_addr().expect("bound");
    let keyring = Keyring::new(Key::of_token(token));
    std::thread::spawn(move || -> io::Result<_> {
        let (near, _) = listener.accept()?;
        near.set_nonblocking(true)?;
        near.set_nodelay(true)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        runtime.block_on(async {
            let socket = TcpStream::connect(server).await?;
            let mut far = cluster_link::connect(&keyring, Port::Server, socket, None).await?;
            tokio::io::copy_bidirectional(&mut TcpStream::from_std(near)?, &mut far).await
        })
    });
    address
}
