//! Rewrites a request's key, exptime, value or flags.

use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use protocol::meta::{self, Base64Scratch, Flags, MetaKey};
use protocol::{Exptime, Key, Store, StoreVerb, Touch};

use super::{KeyRequest, Op, OwnedRequest, ReplyFormat, Value};

impl OwnedRequest {
    /// Returns the same request for another key, or `None` if `key` is not valid for this command.
    pub(crate) fn with_key(&self, key: &[u8]) -> Option<Self> {
        let key = Key::new(key).ok()?;
        let mut scratch = Base64Scratch::new();
        self.read(|single| {
            let renamed = match single {
                KeyRequest::MetaGet(_)
                | KeyRequest::MetaSet(_)
                | KeyRequest::MetaDelete(_)
                | KeyRequest::MetaArith(_)
                | KeyRequest::MetaDebug(_) => {
                    renamed_meta(single, MetaKey::sendable(key, &mut scratch).ok()?)
                }
                classic => renamed_classic(classic, MetaKey::text(key).map(|_| key)?),
            };
            let renamed = Self::new(&renamed);
            Some(Self {
                from: self.from,
                routing_prefix: self.routing_prefix.clone(),
                needs_server: self.needs_server,
                // The router's own read of an item's metadata must still see placeholders, unlike a client's.
                expect: match (self.expect, renamed.expect) {
                    (ReplyFormat::MetaPeek, ReplyFormat::MetaGet) if !self.has_flag(b'v') => {
                        ReplyFormat::MetaPeek
                    }
                    _ => renamed.expect,
                },
                ..renamed
            })
        })
        .flatten()
    }

    /// Applies `change` to the exptime of a store, `touch`, `gat` or meta flag `T`. An `ms` without `T`
    /// counts as having exptime 0. Other requests are returned unchanged.
    pub(crate) fn with_exptime(&self, change: impl Fn(Exptime) -> Exptime) -> Self {
        self.read(|single| {
            let changed = match single {
                KeyRequest::Get {
                    with_cas,
                    touch: Some(exptime),
                    key,
                } => KeyRequest::Get {
                    with_cas,
                    touch: Some(change(exptime)),
                    key,
                },
                KeyRequest::Store(store) if !matches!(store.verb, StoreVerb::Append | StoreVerb::Prepend) => {
                    KeyRequest::Store(Store {
                        exptime: change(store.exptime),
                        ..store
                    })
                }
                KeyRequest::Touch(touch) => KeyRequest::Touch(Touch {
                    exptime: change(touch.exptime),
                    ..touch
                }),
                KeyRequest::MetaSet(set) => {
                    let wire = flags_with(set.flags, b'T', change(set.exptime).0);
                    let flags = Flags::parse(&wire).ok()?;
                    return Some(self.like(&KeyRequest::MetaSet(meta::Set { flags, ..set })));
                }
                KeyRequest::MetaGet(meta::Get {
                    touch: Some(exptime), ..
                }) => return self.with_meta_flag(b'T', change(exptime).0),
                KeyRequest::MetaArith(meta::Arith {
                    exptime: Some(exptime),
                    ..
                }) => return self.with_meta_flag(b'T', change(exptime).0),
                _ => return None,
            };
            Some(self.like(&changed))
        })
        .flatten()
        .unwrap_or_else(|| self.clone())
    }

    /// Returns the same meta command with another time to live for the item that its flag `N` creates. `None` without `N`.
    pub(crate) fn with_vivify(&self, change: impl Fn(Exptime) -> Exptime) -> Option<Self> {
        let vivify = self.read(|single| match single {
            KeyRequest::MetaGet(get) => get.vivify,
            KeyRequest::MetaSet(set) => set.vivify,
            KeyRequest::MetaArith(arith) => arith.vivify,
            _ => None,
        });
        self.with_meta_flag(b'N', change(vivify??).0)
    }

    /// Returns the same `cas` or meta command with the cas unique that it compares set to `cas`.
    pub(crate) fn with_cas_compared(&self, cas: u64) -> Option<Self> {
        let classic = |single: KeyRequest<'_>| match single {
            KeyRequest::Store(store) if matches!(store.verb, StoreVerb::Cas(_)) => {
                let verb = StoreVerb::Cas(cas);
                Some(self.like(&KeyRequest::Store(Store { verb, ..store })))
            }
            _ => None,
        };
        match self.expect.is_meta() {
            true => self.with_meta_flag(b'C', cas),
            false => self.read(classic).flatten(),
        }
    }

    /// Returns the same meta command with the flags that `change` makes of its own.
    fn with_flags(&self, change: impl FnOnce(Flags<'_>) -> Vec<u8>) -> Option<Self> {
        let changed = |single: KeyRequest<'_>| {
            let wire = change(meta_flags(&single)?);
            let flags = Flags::parse(&wire).ok()?;
            let mut request = self.like(&match single {
                KeyRequest::MetaGet(get) => KeyRequest::MetaGet(meta::Get { flags, ..get }),
                KeyRequest::MetaSet(set) => KeyRequest::MetaSet(meta::Set { flags, ..set }),
                KeyRequest::MetaDelete(delete) => KeyRequest::MetaDelete(meta::Delete { flags, ..delete }),
                KeyRequest::MetaArith(arith) => KeyRequest::MetaArith(meta::Arith { flags, ..arith }),
                _ => return None,
            });
            request.needs_server = self.needs_server;
            Some(request)
        };
        self.read(changed).flatten()
    }

    pub(crate) fn with_meta_flag(&self, letter: u8, number: impl std::fmt::Display) -> Option<Self> {
        self.with_flags(|flags| flags_with(flags, letter, number))
    }

    pub(crate) fn has_flag(&self, letter: u8) -> bool {
        let has = |single: KeyRequest<'_>| meta_flags(&single).is_some_and(|flags| flags.has(letter));
        self.expect.is_meta() && self.read(has) == Some(true)
    }

    /// Returns the same command without the meta flag `N`, so that it creates no missing item.
    pub(crate) fn without_creating(self: &Rc<Self>) -> Rc<Self> {
        let plain = self.has_flag(b'N').then(|| self.without_meta_flags(b"NJ"));
        plain.flatten().map_or_else(|| Rc::clone(self), Rc::new)
    }

    /// Returns the same meta command for an item with any cas unique.
    pub fn without_cas_compared(&self) -> Option<Self> {
        self.without_meta_flags(b"C")
    }

    pub(crate) fn without_meta_flags(&self, letters: &[u8]) -> Option<Self> {
        self.with_flags(|flags| {
            let kept = flags.iter().filter(|flag| !letters.contains(&flag.letter));
            Vec::from_iter(kept.map(|flag| [&[flag.letter], flag.arg].concat())).join(&b' ')
        })
    }

    /// Builds a request that changes the time to live as this `touch`, `gat` or `mg` does, and returns no value.
    pub(crate) fn bare_touch(&self) -> Option<Self> {
        let exptime = self.new_exptime()?;
        self.touch(exptime).or_else(|| {
            let mut wire = BytesMut::new();
            protocol::encode::meta::begin_get(&mut wire, self.sendable(&mut Base64Scratch::new())?);
            protocol::encode::meta::flag_signed(&mut wire, b'T', exptime.0);
            protocol::encode::meta::end(&mut wire);
            Some(self.with_meta(Op::Gat, ReplyFormat::MetaPeek, wire))
        })
    }

    /// The exptime that a `touch`, `gat` or `mg` gives its item.
    pub(crate) fn new_exptime(&self) -> Option<Exptime> {
        let exptime = self.read(|single| match single {
            KeyRequest::Get { touch, .. } | KeyRequest::MetaGet(meta::Get { touch, .. }) => touch,
            KeyRequest::Touch(touch) => Some(touch.exptime),
            _ => None,
        });
        exptime.flatten()
    }

    /// The cas unique that the item gets from the meta flag `E`.
    pub(crate) fn cas_assigned(&self) -> Option<u64> {
        let assigned = |single: KeyRequest<'_>| {
            let flag = meta_flags(&single)?.iter().find(|flag| flag.letter == b'E')?;
            std::str::from_utf8(flag.arg).ok()?.parse().ok()
        };
        self.expect.is_meta().then(|| self.read(assigned))??
    }

    /// The cas unique that the item must have. memcached ignores that of an add, and 0 in `ma` and in an append.
    pub(crate) fn cas_checked(&self) -> Option<u64> {
        let compared = self.has_condition().then(|| self.cas_compared())??;
        let is_ignored = match self.extends_item() || self.expect == ReplyFormat::MetaArith {
            true => compared == 0,
            false => self.creates_item(),
        };
        (!is_ignored).then_some(compared)
    }

    /// The cas unique that a conditional command compares against.
    pub(crate) fn cas_compared(&self) -> Option<u64> {
        self.read(|single| match single {
            KeyRequest::Store(Store {
                verb: StoreVerb::Cas(unique),
                ..
            }) => Some(unique),
            KeyRequest::MetaSet(set) => set.cas_compare,
            KeyRequest::MetaDelete(delete) => delete.cas_compare,
            KeyRequest::MetaArith(arith) => arith.cas_compare,
            _ => None,
        })
        .flatten()
    }

    /// Returns the client flags, exptime and data that the item has after this store succeeds. `None` if they
    /// depend on the existing item, as with `append`.
    pub(crate) fn whole_value(&self) -> Option<Value> {
        let is_whole = |set: &meta::Set<'_>| {
            !matches!(set.mode, meta::SetMode::Append | meta::SetMode::Prepend) && !set.flags.has(b'I')
        };
        self.read(|single| match single {
            KeyRequest::Store(store) if !matches!(store.verb, StoreVerb::Append | StoreVerb::Prepend) => {
                Some((store.flags, store.exptime, self.wire.slice_ref(store.data)))
            }
            KeyRequest::MetaSet(set) if is_whole(&set) => {
                Some((set.client_flags, set.exptime, self.wire.slice_ref(set.data)))
            }
            _ => None,
        })
        .flatten()
    }

    /// Returns the client flags, exptime and data of a store request.
    pub(crate) fn value(&self) -> Option<Value> {
        self.read(|single| match single {
            KeyRequest::Store(store) => Some((store.flags, store.exptime, self.wire.slice_ref(store.data))),
            KeyRequest::MetaSet(set) => Some((set.client_flags, set.exptime, self.wire.slice_ref(set.data))),
            _ => None,
        })
        .flatten()
    }

    /// Returns the same store with another value and other client flags.
    pub(crate) fn with_value(&self, client_flags: u32, data: &[u8]) -> Option<Self> {
        self.read(|single| match single {
            KeyRequest::Store(store) => Some(self.like(&KeyRequest::Store(Store {
                flags: client_flags,
                data,
                ..store
            }))),
            KeyRequest::MetaSet(set) => {
                let wire = flags_with(set.flags, b'F', i64::from(client_flags));
                let flags = Flags::parse(&wire).ok()?;
                Some(self.like(&KeyRequest::MetaSet(meta::Set { flags, data, ..set })))
            }
            _ => None,
        })
        .flatten()
    }

    /// Returns the same `mg` with the flags `f` and `s`, and the letters that had to be added.
    pub(crate) fn asking_for_flags(&self) -> Option<(Self, &'static [u8])> {
        self.read(|single| {
            let KeyRequest::MetaGet(get) = single else {
                return None;
            };
            let added: &[u8] = match (get.flags.has(b'f'), get.flags.has(b's')) {
                (true, true) => b"",
                (true, false) => b"s",
                (false, true) => b"f",
                (false, false) => b"fs",
            };
            let mut wire = get.flags.as_wire().to_vec();
            for letter in added {
                wire.extend_from_slice(if wire.is_empty() { b"" } else { b" " });
                wire.push(*letter);
            }
            let flags = Flags::parse(&wire).ok()?;
            Some((self.like(&KeyRequest::MetaGet(meta::Get { flags, ..get })), added))
        })
        .flatten()
    }

    /// Returns the same `mg` with the flags named in `letters`, and those of them that had to be added.
    pub(crate) fn also_asking_for(&self, letters: &[u8]) -> Option<(Self, Vec<u8>)> {
        self.read(|single| {
            let KeyRequest::MetaGet(get) = single else {
                return None;
            };
            let added = Vec::from_iter(letters.iter().copied().filter(|letter| !get.flags.has(*letter)));
            let words = get.flags.iter().map(|flag| [&[flag.letter], flag.arg].concat());
            let wire = Vec::from_iter(words.chain(added.iter().map(|letter| vec![*letter]))).join(&b' ');
            let flags = Flags::parse(&wire).ok()?;
            Some((self.like(&KeyRequest::MetaGet(meta::Get { flags, ..get })), added))
        })
        .flatten()
    }

    /// Returns this get without the parts that change or create an item. `None` if it has no such part.
    pub(crate) fn only_reading(&self) -> Option<Self> {
        const CHANGING: &[u8] = b"TNRE";
        self.read(|single| match single {
            KeyRequest::Get {
                with_cas,
                touch: Some(_),
                key,
            } => Some(self.like(&KeyRequest::Get {
                with_cas,
                touch: None,
                key,
            })),
            KeyRequest::MetaGet(get) if CHANGING.iter().any(|letter| get.flags.has(*letter)) => {
                let kept = get.flags.iter().filter(|flag| !CHANGING.contains(&flag.letter));
                let wire = Vec::from_iter(kept.map(|flag| [&[flag.letter], flag.arg].concat())).join(&b' ');
                let flags = Flags::parse(&wire).ok()?;
                Some(self.like(&KeyRequest::MetaGet(meta::Get {
                    flags,
                    touch: None,
                    ..get
                })))
            }
            _ => None,
        })
        .flatten()
    }

    /// The key as encoded in the request, and whether that is base64.
    pub(crate) fn written_key(&self) -> (Bytes, bool) {
        let meta_key = |key: MetaKey<'_>| (Bytes::copy_from_slice(key.wire()), key.is_base64());
        self.read(|single| match single {
            KeyRequest::MetaGet(get) => meta_key(get.key),
            KeyRequest::MetaSet(set) => meta_key(set.key),
            KeyRequest::MetaDelete(delete) => meta_key(delete.key),
            KeyRequest::MetaArith(arith) => meta_key(arith.key),
            KeyRequest::MetaDebug(debug) => meta_key(debug.key),
            _ => (self.key.clone(), false),
        })
        .unwrap_or_else(|| (self.key.clone(), false))
    }
}

const fn meta_flags<'a>(single: &KeyRequest<'a>) -> Option<Flags<'a>> {
    match single {
        KeyRequest::MetaGet(meta::Get { flags, .. })
        | KeyRequest::MetaSet(meta::Set { flags, .. })
        | KeyRequest::MetaDelete(meta::Delete { flags, .. })
        | KeyRequest::MetaArith(meta::Arith { flags, .. }) => Some(*flags),
        _ => None,
    }
}

/// Returns `flags` with the flag `letter` set to `number`. A missing flag is appended.
pub(super) fn flags_with(flags: Flags<'_>, letter: u8, number: impl std::fmt::Display) -> Vec<u8> {
    let mut wire = Vec::new();
    let mut put = |letter: u8, arg: &[u8]| {
        if !wire.is_empty() {
            wire.push(b' ');
        }
        wire.push(letter);
        wire.extend_from_slice(arg);
    };
    let number = number.to_string();
    for flag in flags {
        let arg = if flag.letter == letter {
            number.as_bytes()
        } else {
            flag.arg
        };
        put(flag.letter, arg);
    }
    if !flags.has(letter) {
        put(letter, number.as_bytes());
    }
    wire
}

fn renamed_classic<'a>(single: KeyRequest<'a>, key: Key<'a>) -> KeyRequest<'a> {
    match single {
        KeyRequest::Get { with_cas, touch, .. } => KeyRequest::Get { with_cas, touch, key },
        KeyRequest::Store(store) => KeyRequest::Store(Store { key, ..store }),
        KeyRequest::Delete(delete) => KeyRequest::Delete(protocol::Delete { key, ..delete }),
        KeyRequest::Arith(arith) => KeyRequest::Arith(protocol::Arith { key, ..arith }),
        KeyRequest::Touch(touch) => KeyRequest::Touch(Touch { key, ..touch }),
        meta => meta,
    }
}

fn renamed_meta<'a>(single: KeyRequest<'a>, key: MetaKey<'a>) -> KeyRequest<'a> {
    match single {
        KeyRequest::MetaGet(get) => KeyRequest::MetaGet(meta::Get { key, ..get }),
        KeyRequest::MetaSet(set) => KeyRequest::MetaSet(meta::Set { key, ..set }),
        KeyRequest::MetaDelete(delete) => KeyRequest::MetaDelete(meta::Delete { key, ..delete }),
        KeyRequest::MetaArith(arith) => KeyRequest::MetaArith(meta::Arith { key, ..arith }),
        KeyRequest::MetaDebug(debug) => KeyRequest::MetaDebug(meta::Debug { key, ..debug }),
        classic => classic,
    }
}
