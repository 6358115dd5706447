//! Cases that the recorded exchanges (`tests/it/binary.rs`) do not cover: split frames, unauthenticated
//! clients, watchers, and memcached bugs that are not reproduced.

use bytes::BytesMut;

use super::Talk;
use crate::session::Next;

/// Builds a binary request frame. The opcode is also used as its opaque value.
fn frame(opcode: u8, extras: &[u8], key: &[u8], value: &[u8]) -> Vec<u8> {
    let body_len = u32::try_from(extras.len() + key.len() + value.len()).unwrap();
    let [_, key_len] = u16::try_from(key.len()).unwrap().to_be_bytes();
    let extras_len = u8::try_from(extras.len()).unwrap();
    let mut frame = vec![0x80, opcode, 0, key_len, extras_len, 0, 0, 0];
    frame.extend(body_len.to_be_bytes());
    frame.extend([0, 0, 0, opcode]);
    frame.extend([0; 8]);
    [&frame, extras, key, value].concat()
}

/// Parses binary reply frames into (opcode, status, body).
fn replies(mut bytes: &[u8]) -> Vec<(u8, u16, String)> {
    let mut replies = Vec::new();
    while let Some((head, rest)) = bytes.split_first_chunk::<24>() {
        assert_eq!((head[0], head[15]), (0x81, head[1]));
        let body_len = u32::from_be_bytes([head[8], head[9], head[10], head[11]]) as usize;
        let body = rest[..body_len].escape_ascii().to_string();
        replies.push((head[1], u16::from_be_bytes([head[6], head[7]]), body));
        bytes = &rest[body_len..];
    }
    assert_eq!(bytes, b"");
    replies
}

const NOOP: u8 = 0x0a;

#[test]
fn a_refused_frame_is_passed_over_once() {
    let mut talk = Talk::new();
    let verbosity = frame(0x1b, &[0, 0, 0, 1], b"", b"");
    let stat = frame(0x10, b"", b"reset", b"value");
    let (received, _) = talk.send(&[verbosity, stat, frame(NOOP, b"", b"", b"")].concat());
    let expected = [(0x1b, 0x81, "Unknown command"), (0x10, 0, ""), (NOOP, 0, "")];
    assert_eq!(
        replies(&received),
        expected.map(|(opcode, status, body)| (opcode, status, body.to_owned()))
    );
}

#[test]
fn however_the_frames_are_cut_the_replies_are_the_same() {
    let whole = [
        frame(0x01, &[0, 0, 0, 7, 0, 0, 0, 0], b"k", b"value"),
        frame(0x0c, b"", b"k", b""),
        frame(0x14, b"", b"none", b""),
        frame(NOOP, b"", b"", b""),
    ]
    .concat();
    let expected = [
        (0x01, 0, ""),
        (0x0c, 0, r"\x00\x00\x00\x07kvalue"),
        (0x14, 1, "Not found"),
        (NOOP, 0, ""),
    ];
    let expected = expected.map(|(opcode, status, body)| (opcode, status, body.to_owned()));
    for cut in 0..whole.len() {
        let mut talk = Talk::new();
        let (mut received, mut input) = (Vec::new(), Vec::new());
        for piece in [&whole[..cut], &whole[cut..]] {
            input.extend_from_slice(piece);
            let (served, reply) = talk.serve(&input, usize::MAX);
            received.extend_from_slice(&reply);
            input.drain(..served.consumed);
        }
        assert_eq!(replies(&received), expected, "cut at {cut}");
    }
}

#[test]
fn a_value_from_an_unauthenticated_client_is_refused_before_it_arrives() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "me:secret\n").unwrap();
    let mut talk = Talk::with(|config| config.auth_file = Some(file.path().to_owned()));
    let set = frame(0x01, &[0; 8], b"k", &[b'x'; 1000]);
    let (received, next) = talk.send(&set[..40]);
    assert_eq!(next, Next::HangUp);
    assert_eq!(replies(&received), [(0x01, 0x20, "Auth failure.".to_owned())]);
}

#[test]
fn accept_any_login_admits_anyone_and_a_failed_second_login_keeps_the_session() {
    let login = frame(0x21, b"", b"PLAIN", b"\0who\0ever");
    let (received, _) = Talk::new().send(&login);
    assert_eq!(
        replies(&received)[0].1,
        0x81,
        "logins are unknown where none is required"
    );
    let mut talk = Talk::with(|config| config.accept_any_login = true);
    let unknown = frame(0x21, b"", b"GSSAPI", b"");
    let (received, _) = talk.send(
        &[
            login,
            unknown,
            frame(0x20, b"", b"", b""),
            frame(NOOP, b"", b"", b""),
        ]
        .concat(),
    );
    let statuses: Vec<u16> = replies(&received).iter().map(|(_, status, _)| *status).collect();
    assert_eq!(statuses, [0, 0x20, 0, 0]);
}

#[test]
fn binary_requests_are_counted_by_prefix_like_others() {
    let mut talk = Talk::with(|config| config.detail_enabled = true);
    let requests = [
        frame(0x11, &[0; 8], b"a:1", b"x"),
        frame(0x09, b"", b"a:1", b""),
        frame(0x09, b"", b"a:2", b""),
        frame(0x14, b"", b"a:1", b""),
    ];
    talk.send(&requests.concat());
    let mut received = BytesMut::new();
    talk.node.prefixes.dump(&mut received);
    assert_eq!(&received[..], b"PREFIX a get 2 hit 1 set 1 del 1\r\n");
}
