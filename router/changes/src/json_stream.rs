//! Cuts a stream of JSON into its values. A list at the top level is cut into its elements. The caller parses
//! each value, and so finds the mistakes inside it.

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The maximum number of fields and elements in one value. Once parsed, each takes about 100 bytes.
const PARTS_MAX: usize = 500_000;

/// Where the stream is, between two values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Place {
    #[default]
    Top,
    ListStart,
    AfterElement,
    AfterComma,
}

#[derive(Debug, Default)]
pub(crate) struct Splitter {
    place: Place,
    /// The number of bytes read, up to the length of a byte order mark.
    offset: usize,
    /// The bytes of the current value.
    value: Vec<u8>,
    depth: usize,
    parts: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// Consumes `input` up to the end of the next value, and returns that value.
    pub(crate) fn next(&mut self, input: &mut &[u8]) -> Result<Option<Vec<u8>>, &'static str> {
        while let Some((&byte, rest)) = input.split_first() {
            let is_bare = self.depth == 0 && !self.is_in_string && !self.value.is_empty();
            if is_bare && (byte.is_ascii_whitespace() || b",[]{".contains(&byte)) {
                return Ok(Some(self.take()));
            }
            *input = rest;
            if self.value.is_empty() && !self.begins_value(byte)? {
                continue;
            }
            self.value.push(byte);
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => self.is_escaped = byte == b'\\',
                b'}' | b']' if self.depth <= 1 => return Ok(Some(self.take())),
                b'}' | b']' => self.depth -= 1,
                b'{' | b'[' | b',' => {
                    self.depth += usize::from(byte != b',');
                    self.parts += 1;
                    if self.parts > PARTS_MAX {
                        return Err("it has more than 500,000 fields and elements: exclude the large column");
                    }
                }
                _ => {}
            }
        }
        Ok(None)
    }

    /// Ends the stream, and returns the value that had not ended before.
    pub(crate) fn finish(&mut self) -> Result<Option<Vec<u8>>, &'static str> {
        match self.place {
            Place::Top => Ok(Some(self.take()).filter(|value| !value.is_empty())),
            _ => Err("the list has no end"),
        }
    }

    /// Reads a byte between two values, and returns whether it is the first of the next.
    fn begins_value(&mut self, byte: u8) -> Result<bool, &'static str> {
        if BYTE_ORDER_MARK.get(self.offset) == Some(&byte) {
            self.offset += 1;
            return Ok(false);
        }
        self.offset = BYTE_ORDER_MARK.len();
        self.place = match (self.place, byte) {
            _ if byte.is_ascii_whitespace() => self.place,
            (Place::Top, b'[') => Place::ListStart,
            (Place::ListStart | Place::AfterElement, b']') => Place::Top,
            (Place::AfterElement, b',') => Place::AfterComma,
            (Place::AfterElement, _) => return Err("expected `,` or `]` before it"),
            (_, b',' | b']') => return Err("expected a value"),
            _ => return Ok(true),
        };
        Ok(false)
    }

    fn take(&mut self) -> Vec<u8> {
        if self.place != Place::Top {
            self.place = Place::AfterElement;
        }
        self.depth = 0;
        self.parts = 0;
        std::mem::take(&mut self.value)
    }
}
