//! The bytes of a marker at its server. `tests/stored/README.md` lists the formats.

use super::{Connection, Content, Deleter, LISTED_MAX, Marker, Miss, SPARE_STORES, State, SuspectStores};

/// The first byte of a stored marker.
const FORMAT: u8 = 2;

struct Numbers<'a>(std::slice::Chunks<'a, u8>);

impl Numbers<'_> {
    fn whole(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.0.next()?.try_into().ok()?))
    }

    /// The high and the low half of the next number.
    fn pair(&mut self) -> Option<(u32, u32)> {
        let number = self.whole()?;
        Some(((number >> 32) as u32, u32::try_from(number & 0xFFFF_FFFF).ok()?))
    }

    fn doubt(&mut self) -> Option<SuspectStores> {
        self.pair().map(|(old, left)| SuspectStores { old, left })
    }

    fn misses(&mut self) -> Vec<Miss> {
        let next = || {
            let (connection, count) = self.pair()?;
            let time = self.whole()?;
            Some(Miss {
                connection: Connection(connection),
                at: time >> 3,
                count,
                state: *[State::Open, State::Echo, State::Taken].get((time >> 1 & 3) as usize)?,
                is_old: time & 1 == 1,
            })
        };
        std::iter::from_fn(next).take(4 * LISTED_MAX).collect()
    }
}

impl Marker {
    /// Writes the marker as the value of an item. All numbers take 8 bytes, least significant first.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let pair = |high: u32, low: u32| u64::from(high) << 32 | u64::from(low);
        let flags = (self.deleter as u8) << 1 | u8::from(self.offered.is_some());
        let small = u32::from_le_bytes([flags, self.strays, self.streak, self.content as u8]);
        let head = [
            pair(self.certain.old, self.certain.left),
            pair(self.likely.old, self.likely.left),
            pair(self.deletes, self.timeout),
            pair(small, self.echoes_due),
            self.old_until,
            self.changed_until,
            self.deleted_at,
            self.offered.unwrap_or(0),
            self.adders,
            self.echoes_until,
        ];
        let misses = self.misses.iter().flat_map(|miss| {
            let time = miss.at << 3 | (miss.state as u64) << 1 | u64::from(miss.is_old);
            [pair(miss.connection.0, miss.count), time]
        });
        let numbers = head.into_iter().chain(misses).flat_map(u64::to_le_bytes);
        std::iter::once(FORMAT).chain(numbers).collect()
    }

    /// Reads what [`Marker::encode`] wrote, in this build or an earlier one.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (format, numbers) = bytes.split_first()?;
        let mut numbers = Numbers(numbers.chunks(8));
        match *format {
            1 => Self::from_format_1(&mut numbers),
            FORMAT => Self::from_format_2(&mut numbers),
            _ => None,
        }
    }

    fn from_format_2(numbers: &mut Numbers<'_>) -> Option<Self> {
        let certain = numbers.doubt()?;
        let likely = numbers.doubt()?;
        let (deletes, timeout) = numbers.pair()?;
        let (small, echoes_due) = numbers.pair()?;
        let [flags, strays, streak, content] = small.to_le_bytes();
        let old_until = numbers.whole()?;
        let changed_until = numbers.whole()?;
        let deleted_at = numbers.whole()?;
        let value = numbers.whole()?;
        let adders = numbers.whole()?;
        let echoes_until = numbers.whole()?;
        Some(Self {
            misses: numbers.misses(),
            certain,
            likely,
            old_until,
            changed_until,
            deletes,
            deleted_at,
            offered: (flags & 1 != 0).then_some(value),
            timeout,
            adders,
            deleter: *[Deleter::Router, Deleter::Client, Deleter::Holder].get(usize::from(flags >> 1))?,
            content: *[Content::Nothing, Content::Brief, Content::Lasting].get(usize::from(content))?,
            strays,
            streak,
            echoes_due,
            echoes_until,
        })
    }

    /// Format 1 does not count echoes, and does not say who has deleted the key. The result drops rather too much.
    fn from_format_1(numbers: &mut Numbers<'_>) -> Option<Self> {
        let (old, deletes) = numbers.pair()?;
        let old_until = numbers.whole()?;
        let deleted_at = numbers.whole()?;
        let _offered = numbers.whole()?;
        let _doubtful = numbers.whole()?;
        let (strays, echoes_due) = numbers.pair()?;
        let echoes_until = numbers.whole()?;
        let mut marker = Self {
            misses: numbers.misses(),
            likely: SuspectStores { old, left: 0 },
            old_until,
            changed_until: old_until,
            deletes,
            deleted_at,
            timeout: old.saturating_add(SPARE_STORES),
            strays: u8::try_from(strays).ok()?,
            echoes_due,
            echoes_until,
            ..Self::default()
        };
        marker.certain.old = old.saturating_add(marker.count(State::Echo));
        Some(marker)
    }
}
