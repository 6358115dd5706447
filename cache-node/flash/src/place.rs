//! The location of a record in the flash log, and its packed 42-bit form for the index.

/// The size in bytes of a log unit. Records are aligned to units, and positions and lengths count units.
pub(crate) const UNIT_BYTES: usize = 64;
/// Bits of a position that the index stores. A drive may use half of their range, which is 2 TiB.
pub(crate) const POSITION_BITS: u32 = 36;
const POSITION_MASK: u64 = (1 << POSITION_BITS) - 1;
/// The number of bits that encode a record's length in a packed location.
const LENGTH_BITS: u32 = 6;
/// The total number of bits in a packed record location.
pub(crate) const PLACE_BITS: u32 = POSITION_BITS + LENGTH_BITS;

/// Record lengths up to this many units are encoded exactly. Longer ones are rounded up, with four codes per
/// power of two.
const EXACT_UNITS: u64 = 8;

/// A record's location: its position in the log and an upper bound on its length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// The record's position in 64-byte units since the start of the log. It never wraps around.
    pub(crate) position: u64,
    /// An upper bound on the record's length, in 64-byte units.
    pub(crate) units: u64,
}

impl Place {
    /// The place of a record of `units`, with its length rounded up as in the index.
    pub(crate) fn new(position: u64, units: u64) -> Self {
        Self {
            position,
            units: units_of(code_of(units)),
        }
    }

    /// An upper bound on the record's length in bytes.
    #[must_use]
    pub fn len_bytes(self) -> usize {
        usize::try_from(self.units).unwrap_or(0) * UNIT_BYTES
    }

    /// Packs the location into its length code and the low bits of its position. The result is never zero.
    pub(crate) fn pack(self) -> u64 {
        (self.position & POSITION_MASK) << LENGTH_BITS | code_of(self.units)
    }

    /// Unpacks a record location. `tail`, the oldest readable log position, supplies the position's high
    /// bits.
    pub(crate) fn unpack(packed: u64, tail: u64) -> Self {
        let low = packed >> LENGTH_BITS & POSITION_MASK;
        let ahead = low.wrapping_sub(tail) & POSITION_MASK;
        Self {
            position: tail + ahead,
            units: units_of(packed & ((1 << LENGTH_BITS) - 1)),
        }
    }
}

/// The smallest length code that covers `units`.
fn code_of(units: u64) -> u64 {
    if units <= EXACT_UNITS {
        return units.max(1);
    }
    let octave = u64::from((units - 1).ilog2());
    let step = 1 << (octave - 2);
    // Express the length above the power of two in quarters of that power, rounded up (1 to 4).
    let quarters = (units - (1 << octave)).div_ceil(step);
    EXACT_UNITS + (octave - 3) * 4 + quarters
}

/// Returns the maximum record length that a packed location can encode, in units.
pub(crate) fn units_max() -> u64 {
    units_of((1 << LENGTH_BITS) - 1)
}

fn units_of(code: u64) -> u64 {
    if code <= EXACT_UNITS {
        return code;
    }
    let above = code - EXACT_UNITS - 1;
    let octave = above / 4 + 3;
    let quarters = above % 4 + 1;
    (1 << octave) + quarters * (1 << (octave - 2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_holds_its_length_and_wastes_a_quarter_at_most() {
        for units in 1..=units_max() {
            let held = units_of(code_of(units));
            assert!(
                held >= units && held <= units + units / 4,
                "{units} units are read as {held}"
            );
        }
        assert!(units_max() * UNIT_BYTES as u64 > 6 << 20, "items of 5 MiB fit");
    }

    #[test]
    fn a_place_survives_packing_wherever_the_log_stands() {
        for tail in [
            0,
            5,
            (1 << POSITION_BITS) - 3,
            1 << POSITION_BITS,
            7 << POSITION_BITS | 12_345,
        ] {
            for ahead in [0, 1, 1 << 20, 1 << (POSITION_BITS - 1)] {
                let place = Place {
                    position: tail + ahead,
                    units: 17,
                };
                let back = Place::unpack(place.pack(), tail);
                assert_eq!(back.position, place.position);
                assert!(back.units >= place.units);
            }
        }
    }
}
