//! `STAT` lines.

use std::fmt::{Display, Write};

use bytes::BytesMut;

/// Appends a line for each of these fields, under its own name: they are called as memcached calls them.
macro_rules! fields {
    ($lines:expr, $of:expr; $($field:ident)*) => {
        $lines$(.line(stringify!($field), $of.$field))*
    };
}
pub(super) use fields;

/// Appends `STAT` lines.
pub(super) struct Lines<'o> {
    out: &'o mut BytesMut,
    /// Stands before each name: `items:1:`, `1:`, a connection's number.
    prefix: String,
}

impl<'o> Lines<'o> {
    pub(super) fn new(out: &'o mut BytesMut) -> Self {
        Self {
            out,
            prefix: String::new(),
        }
    }

    pub(super) fn with_prefix(out: &'o mut BytesMut, prefix: impl Display) -> Self {
        Self {
            out,
            prefix: prefix.to_string(),
        }
    }

    /// Where lines of others go.
    pub(super) fn out(&mut self) -> &mut BytesMut {
        self.out
    }

    pub(super) fn line(&mut self, name: &str, value: impl Display) -> &mut Self {
        // Writing to memory cannot fail.
        let _infallible = write!(self.out, "STAT {}{name} ", self.prefix);
        let start = self.out.len();
        let _infallible = write!(self.out, "{value}");
        // Clients split the line into three words. memcached writes NULL for a setting without a value.
        if self.out[start..].trim_ascii().is_empty() {
            self.out.truncate(start);
            self.out.extend_from_slice(b"NULL");
        }
        self.out.extend_from_slice(b"\r\n");
        self
    }

    /// A zero for each of these names, between blanks: memcached has what we have not.
    pub(super) fn zeros(&mut self, names: &str) -> &mut Self {
        for name in names.split(' ') {
            self.line(name, 0);
        }
        self
    }

    pub(super) fn on(&mut self, name: &str, yes: bool) -> &mut Self {
        self.line(name, if yes { "yes" } else { "no" })
    }
}

#[cfg(test)]
mod tests {
    use super::{BytesMut, Lines};

    #[test]
    fn no_value_is_empty() {
        let mut out = BytesMut::new();
        Lines::new(&mut out).line("a", "").line("b", ' ').line("c", 0);
        assert_eq!(&out[..], b"STAT a NULL\r\nSTAT b NULL\r\nSTAT c 0\r\n");
    }
}
