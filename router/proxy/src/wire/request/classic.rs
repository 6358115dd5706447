//! Translates meta requests into classic commands. This is for servers without meta commands, and for
//! memcached 1.5.19 to 1.6.9, whose older syntax would execute the value of an `ms` as commands.

use protocol::meta::{ArithMode, SetMode};
use protocol::{Arith, ArithVerb, Delete, Exptime, Store, StoreVerb};

use super::{KeyRequest, OwnedRequest, ReplyFormat};

/// The `mg` flags that classic commands can emulate or that need no action.
const GET_FLAGS: &[u8] = b"bcfkqsuvOTLP";
/// The `ms` flags that classic commands can emulate.
const SET_FLAGS: &[u8] = b"bckqsCFMOTLPS";
/// The `md` flags that classic commands can emulate.
const DELETE_FLAGS: &[u8] = b"bkqOLP";
/// The `ma` flags that classic commands can emulate.
const ARITH_FLAGS: &[u8] = b"bckqvDJMNOLP";

/// Whether every flag in `flags` is in `known`.
fn are_among(flags: protocol::meta::Flags<'_>, known: &[u8]) -> bool {
    flags.iter().all(|flag| known.contains(&flag.letter))
}

impl OwnedRequest {
    /// Returns the equivalent classic command, or `None` if there is none. Convert its reply with
    /// [`Reply::in_meta`](crate::wire::reply::Reply::in_meta).
    pub(crate) fn in_classic(&self) -> Option<Self> {
        let key = self.text_key()?;
        let classic = self.read(|single| {
            Some(match single {
                KeyRequest::MetaGet(get) if are_among(get.flags, GET_FLAGS) => KeyRequest::Get {
                    with_cas: get.flags.has(b'c'),
                    touch: get.touch,
                    key,
                },
                KeyRequest::MetaSet(set) if are_among(set.flags, SET_FLAGS) => KeyRequest::Store(Store {
                    verb: match (set.mode, set.cas_compare) {
                        (SetMode::Set | SetMode::Replace, Some(cas)) => StoreVerb::Cas(cas),
                        (_, Some(_)) => return None,
                        (SetMode::Set, None) => StoreVerb::Set,
                        (SetMode::Add, None) => StoreVerb::Add,
                        (SetMode::Append, None) => StoreVerb::Append,
                        (SetMode::Prepend, None) => StoreVerb::Prepend,
                        (SetMode::Replace, None) => StoreVerb::Replace,
                    },
                    key,
                    flags: set.client_flags,
                    exptime: set.exptime,
                    data: set.data,
                    noreply: false,
                }),
                KeyRequest::MetaDelete(delete) if are_among(delete.flags, DELETE_FLAGS) => {
                    KeyRequest::Delete(Delete { key, noreply: false })
                }
                KeyRequest::MetaArith(arith) if are_among(arith.flags, ARITH_FLAGS) => {
                    KeyRequest::Arith(Arith {
                        verb: match arith.mode {
                            ArithMode::Incr => ArithVerb::Incr,
                            ArithMode::Decr => ArithVerb::Decr,
                        },
                        key,
                        delta: arith.delta,
                        noreply: false,
                    })
                }
                _ => return None,
            })
            .map(|classic| self.like(&classic))
        });
        classic.flatten()
    }

    /// For an `ma` with `N`, returns the `add` that creates the missing counter, and the initial value.
    pub(crate) fn first_number(&self) -> Option<(Self, u64)> {
        let key = self.text_key()?;
        let first = self.read(|single| match single {
            KeyRequest::MetaArith(arith) => arith.vivify.map(|exptime| (arith.initial, exptime)),
            _ => None,
        });
        let (initial, exptime): (u64, Exptime) = first.flatten()?;
        let add = self.like(&KeyRequest::Store(Store {
            verb: StoreVerb::Add,
            key,
            flags: 0,
            exptime,
            data: initial.to_string().as_bytes(),
            noreply: false,
        }));
        Some((add, initial))
    }

    /// Builds a `version` request that keeps this request's key and operation. If the server does not answer
    /// it, the server counts as having missed this request.
    pub(crate) fn version(&self) -> Self {
        Self {
            expect: ReplyFormat::Version,
            wire: bytes::Bytes::from_static(protocol::encode::request::VERSION),
            note: self.key.clone(),
            token: None,
            ..self.clone()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OwnedRequest;

    #[test]
    fn a_meta_command_becomes_a_classic_one_where_possible() {
        for (meta, classic) in [
            ("mg k v~", "get k~"),
            ("mg k v f c k O1 q~", "gets k~"),
            ("mg YWJj b v~", "get abc~"),
            ("mg YSBi b v~", "none"),
            ("mg k v T60~", "gat 60 k~"),
            ("mg k v t~", "none"),
            ("mg k v N30~", "none"),
            ("ms k 6 F7 T60~delete~", "set k 7 60 6~delete~"),
            ("ms k 1 ME~x~", "add k 0 0 1~x~"),
            ("ms k 1 MA~x~", "append k 0 0 1~x~"),
            ("ms k 1 C9 c~x~", "cas k 0 0 1 9~x~"),
            ("ms k 1 MA C9~x~", "none"),
            ("ms k 1 I C9~x~", "none"),
            ("md k q~", "delete k~"),
            ("md k C9~", "none"),
            ("md k I T30~", "none"),
            ("ma k MD D2~", "decr k 2~"),
            ("ma k N0 J5~", "incr k 1~"),
            ("ma k t~", "none"),
            ("me k~", "none"),
        ] {
            let converted = OwnedRequest::spelled(meta).in_classic();
            let converted = converted.map_or("none".to_owned(), |request| {
                String::from_utf8_lossy(&request.wire).replace("\r\n", "~")
            });
            assert_eq!(converted, classic, "{meta}");
        }
    }

    #[test]
    fn a_counter_begins_with_its_first_number() {
        let (add, initial) = OwnedRequest::spelled("ma k N60 J5~").first_number().expect("one");
        assert_eq!((&add.wire[..], initial), (&b"add k 0 60 1\r\n5\r\n"[..], 5));
        assert!(OwnedRequest::spelled("ma k~").first_number().is_none());
    }
}
