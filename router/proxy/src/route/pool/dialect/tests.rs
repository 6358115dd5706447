use super::{Dialect, Placeholders};
use crate::wire::reply::{Kind, Reply};
use crate::wire::request::{OwnedRequest, RequestRef};

#[test]
fn a_meta_request_is_sent_as_it_is_only_where_it_is_understood() {
    let says = |version: &'static str| Dialect::of(&Reply::said(Kind::Version, version.as_bytes()));
    assert_eq!(says("VERSION 1.6.9\r\n"), Dialect::Classic);
    assert_eq!(says("VERSION 1.4.33\r\n"), Dialect::Classic);
    assert_eq!(says("ERROR\r\n"), Dialect::Classic);
    let modern = says("VERSION 1.6.18\r\n");
    for (line, classic, modern_too, holds_placeholders) in [
        ("ms k 1~x~", false, true, true),
        ("mg k v f~", false, true, true),
        ("md k~", false, true, true),
        // These requests do not return the client flags, so their replies would not reveal a placeholder
        // (placeholder item). They are never sent unchanged.
        ("mg k v~", false, false, false),
        ("me k~", false, false, false),
        // The router learns whether a server supports cas uniques only when it stores its first placeholder
        // (placeholder item) there.
        ("ms k 0 ME F1213355080 T5 c~~", false, false, true),
    ] {
        let request = std::rc::Rc::new(OwnedRequest::spelled(line));
        let takes = |dialect: Dialect| dialect.takes(&RequestRef::from(&request));
        assert_eq!(takes(Dialect::Classic), classic, "{line}");
        assert_eq!(takes(modern), modern_too, "{line}");
        assert_eq!(
            takes(Dialect::Meta(Placeholders::Hold)),
            holds_placeholders,
            "{line}"
        );
    }
}
