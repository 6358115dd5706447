//! Parses a server's version and derives which commands the server supports.

/// The three-part version number that memcached and compatible servers return for `version`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub u32, pub u32, pub u32);

impl Version {
    /// The first memcached release with the current meta command syntax. From 1.5.19 to 1.6.9, `ms` took its
    /// length in an `S` flag. Those servers reject the current `ms` and then parse the value as commands.
    const META: Self = Self(1, 6, 10);

    /// Parses the text after `VERSION`. Returns `None` if it is not a memcached version number, in which case
    /// the server's features are unknown.
    #[must_use]
    pub fn read(text: &[u8]) -> Option<Self> {
        let mut numbers = text.split(|byte| *byte == b'.').map(|part| {
            let digits = part.iter().take_while(|byte| byte.is_ascii_digit()).count();
            std::str::from_utf8(&part[..digits]).ok()?.parse().ok()
        });
        Some(Self(numbers.next()??, numbers.next()??, numbers.next()??))
    }

    /// Whether the server supports the current meta command syntax.
    #[must_use]
    pub fn has_meta_commands(self) -> bool {
        self >= Self::META
    }
}

impl std::fmt::Display for Version {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}.{}", self.0, self.1, self.2)
    }
}

#[cfg(test)]
mod tests {
    use super::Version;

    #[test]
    fn only_a_memcached_since_1_6_10_is_sent_meta_commands() {
        for (text, has) in [
            ("1.6.45", Some(true)),
            ("1.6.10", Some(true)),
            ("1.6.40-hearth", Some(true)),
            ("1.6.9", Some(false)),
            ("1.6.0-beta1", Some(false)),
            ("1.5.22", Some(false)),
            ("1.4.33", Some(false)),
            ("0.5.0", Some(false)),
            ("mcrouter 41.0.0", None),
            ("1.6", None),
            ("", None),
        ] {
            let version = Version::read(text.as_bytes());
            assert_eq!(version.map(Version::has_meta_commands), has, "{text}");
        }
    }
}
