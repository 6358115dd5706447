//! Small sets of servers, voters, writes or epochs.

pub type Mask = u8;

pub const fn bit(index: usize) -> Mask {
    1 << index
}

pub const fn contains(mask: Mask, index: usize) -> bool {
    mask & bit(index) != 0
}

pub fn members(mask: Mask) -> impl Iterator<Item = usize> {
    (0..Mask::BITS as usize).filter(move |index| contains(mask, *index))
}

pub fn mask(members: impl Iterator<Item = usize>) -> Mask {
    members.fold(0, |mask, index| mask | bit(index))
}
