//! The time limit and the size limits of `hearth epoch`.

use super::Talk;
use crate::fencing::{CONNECTION_SCOPES_MAX, SCOPES_MAX};
use crate::session::Session;

fn epoch(talk: &mut Talk, scope: usize, number: u64) -> String {
    let (reply, _next) = talk.send(format!("hearth epoch {scope} {number}\r\n").as_bytes());
    String::from_utf8(reply).unwrap()
}

fn on_new_connection(talk: &mut Talk, scope: usize, number: u64) -> String {
    talk.session = Session::default();
    epoch(talk, scope, number)
}

#[test]
fn an_epoch_is_forgotten_ten_minutes_after_it_was_last_named() {
    let mut talk = Talk::new();
    assert_eq!(on_new_connection(&mut talk, 0, 9), "OK\r\n");
    talk.node.advance_clock(599);
    assert_eq!(on_new_connection(&mut talk, 0, 1), "OLD\r\n");
    talk.node.advance_clock(1);
    assert_eq!(on_new_connection(&mut talk, 0, 1), "OK\r\n");
}

#[test]
fn scopes_are_limited_and_known_scopes_go_on_working() {
    const REFUSED: &str = "SERVER_ERROR too many scopes of epochs\r\n";
    let mut talk = Talk::new();
    for scope in 0..CONNECTION_SCOPES_MAX {
        assert_eq!(epoch(&mut talk, scope, 1), "OK\r\n");
    }
    assert_eq!(epoch(&mut talk, CONNECTION_SCOPES_MAX, 1), REFUSED);
    for scope in 0..SCOPES_MAX {
        assert_eq!(on_new_connection(&mut talk, scope, 1), "OK\r\n");
    }
    assert_eq!(on_new_connection(&mut talk, SCOPES_MAX, 1), REFUSED);
    assert_eq!(on_new_connection(&mut talk, 0, 2), "OK\r\n");
}
