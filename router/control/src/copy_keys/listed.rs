//! One item of a server's key list.

/// An item that is to be copied.
#[derive(Clone, Default)]
pub(super) struct Listed {
    pub key: Vec<u8>,
    pub class: Option<u64>,
    /// Seconds since the item was last accessed.
    pub idle: Option<u64>,
    pub size_bytes: u64,
    pub was_read: bool,
    /// From a `cache-node`, for a key that is in use: how many more turns in its main queue the key has earned.
    pub turns: Option<u64>,
}

impl Listed {
    pub(super) const fn is_in_use(&self) -> bool {
        self.was_read || self.turns.is_some()
    }

    /// Reads the fields behind the key. `its_time` is the server's clock, in Unix seconds.
    pub(super) fn of(key: Vec<u8>, line: &[u8], its_time: u64) -> Self {
        let mut item = Self {
            key,
            ..Self::default()
        };
        let number = |digits: &[u8]| str::from_utf8(digits).ok()?.parse::<u64>().ok();
        for field in line.split(|byte| *byte == b' ') {
            match field {
                [b'l', b'a', b'=', digits @ ..] => {
                    item.idle = number(digits).map(|at| its_time.saturating_sub(at))
                }
                [b'c', b'l', b's', b'=', digits @ ..] => item.class = number(digits),
                [b's', b'i', b'z', b'e', b'=', digits @ ..] => item.size_bytes = number(digits).unwrap_or(0),
                [b't', b'u', b'r', b'n', b's', b'=', digits @ ..] => item.turns = number(digits),
                b"fetch=yes" => item.was_read = true,
                _ => {}
            }
        }
        item
    }
}
