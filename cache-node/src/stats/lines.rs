//! Helpers that write the `STAT name value` lines of a `stats` reply.

use std::fmt::{Display, Write};

use bytes::BytesMut;

/// Writes a `STAT` line for each listed struct field. The field names are memcached's statistic names.
macro_rules! fields {
    ($lines:expr, $of:expr; $($field:ident)*) => {
        $lines$(.line(stringify!($field), $of.$field))*
    };
}
pub(super) use fields;

/// A writer that appends `STAT name value` lines to a reply.
pub(super) struct Lines<'o> {
    out: &'o mut BytesMut,
    /// The prefix of each name, such as `items:1:`, `1:` or a connection id.
    prefix: String,
    has_zeros: bool,
}

impl<'o> Lines<'o> {
    pub(super) fn new(out: &'o mut BytesMut) -> Self {
        Self::with_prefix(out, "")
    }

    pub(super) fn with_prefix(out: &'o mut BytesMut, prefix: impl Display) -> Self {
        Self {
            out,
            prefix: prefix.to_string(),
            has_zeros: true,
        }
    }

    /// Makes [`Self::zeros`] write nothing.
    pub(super) const fn without_zeros(mut self) -> Self {
        self.has_zeros = false;
        self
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

    /// Writes zero for each space-separated name. Used for memcached fields that do not apply here.
    pub(super) fn zeros(&mut self, names: &str) -> &mut Self {
        if self.has_zeros {
            for name in names.split(' ') {
                self.line(name, 0);
            }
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
