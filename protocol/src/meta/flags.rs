//! The flags of a meta command: one letter each, in order, none twice.

use crate::scan;

/// The validated flags of a meta command: at most 18 known letters, with no duplicates and with valid numeric
/// arguments. They keep the client's order, which the reply must follow.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Flags<'a> {
    /// The flags as they appear on the command line, separated by spaces.
    wire: &'a [u8],
    /// A bitmap of the flags that are present, with one bit per letter, starting at `A`.
    present: u64,
}

/// One flag of a meta command or reply: a letter and its argument, which ends at the next space.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Flag<'a> {
    /// The letter that names the meta flag.
    pub letter: u8,
    /// The flag's argument, which is often empty.
    pub arg: &'a [u8],
}

impl<'a> Flags<'a> {
    /// Creates the flags of a meta command from parts that the parser has already validated.
    #[inline]
    pub(crate) const fn from_parts(wire: &'a [u8], present: u64) -> Self {
        Self { wire, present }
    }

    /// The bitmap bit for a flag letter, or 0 for a byte outside `A` to `z`.
    #[inline]
    pub(crate) const fn bit(letter: u8) -> u64 {
        match letter {
            b'A'..=b'z' => 1 << (letter - b'A'),
            _ => 0,
        }
    }

    /// Whether the meta command has the flag with this letter.
    #[inline]
    #[must_use]
    pub const fn has(self, letter: u8) -> bool {
        self.present & Self::bit(letter) != 0
    }

    /// Whether `q` (quiet mode) is set. It suppresses EN for `mg`, and HD for the other commands.
    #[inline]
    #[must_use]
    pub const fn quiet(self) -> bool {
        self.has(b'q')
    }

    /// Returns the opaque token of the `O` flag, which the reply echoes. It has at most 31 bytes, not counting
    /// the `O`.
    #[inline]
    #[must_use]
    pub fn opaque(self) -> Option<&'a [u8]> {
        if !self.has(b'O') {
            return None;
        }
        self.iter().find(|flag| flag.letter == b'O').map(|flag| flag.arg)
    }

    /// Whether the meta command has no flags.
    #[inline]
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.wire.is_empty()
    }

    /// Iterates over the meta command's flags in the order in which the client sent them.
    #[inline]
    #[must_use]
    pub fn iter(self) -> FlagsIter<'a> {
        FlagsIter { rest: self.wire }
    }

    /// The meta flags exactly as they appeared on the command line.
    #[inline]
    #[must_use]
    pub const fn as_wire(self) -> &'a [u8] {
        self.wire
    }
}

impl<'a> IntoIterator for Flags<'a> {
    type Item = Flag<'a>;
    type IntoIter = FlagsIter<'a>;

    #[inline]
    fn into_iter(self) -> FlagsIter<'a> {
        self.iter()
    }
}

impl std::fmt::Debug for Flags<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Flags(\"{}\")", self.wire.escape_ascii())
    }
}

impl std::fmt::Debug for Flag<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}{}", self.letter.escape_ascii(), self.arg.escape_ascii())
    }
}

/// An iterator over the flags of a meta request ([`Flags`]) or a meta reply. Each flag is a letter and an
/// argument.
#[derive(Debug, Clone)]
pub struct FlagsIter<'a> {
    rest: &'a [u8],
}

impl<'a> FlagsIter<'a> {
    /// Creates an iterator over the space-separated meta flags in `tokens`.
    #[inline]
    pub(crate) fn over(tokens: &'a [u8]) -> Self {
        Self {
            rest: scan::skip_blanks(tokens),
        }
    }
}

impl<'a> Iterator for FlagsIter<'a> {
    type Item = Flag<'a>;

    #[inline]
    fn next(&mut self) -> Option<Flag<'a>> {
        let (token, rest) = scan::token(self.rest);
        let (&letter, arg) = token.split_first()?;
        self.rest = scan::skip_blanks(rest);
        Some(Flag { letter, arg })
    }
}
