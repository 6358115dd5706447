//! Visits a shard's frames for saving and restoring. Memory is released during a save and mapped during a
//! restore, extent by extent, so the store never needs twice its size.

use std::io;

use super::super::arena::Arena;

/// Bytes visited at a time, few enough to stay in the CPU cache for the checksum.
const PIECE_BYTES: usize = 256 << 10;

/// Returns, for each of the first `made` frames, whether it is in use.
fn used(made: u32, free: &[u32]) -> Vec<bool> {
    let mut used = vec![true; made as usize];
    for &frame in free {
        if let Some(used) = used.get_mut(frame as usize) {
            *used = false;
        }
    }
    used
}

/// Passes the used frames of one memory extent to `visit`, in order and in pieces, each with its position in
/// the shard. `start` is the extent's own position.
fn visit_extent(
    start: u64,
    extent: &mut [u8],
    used: &[bool],
    frame_bytes: usize,
    visit: &mut impl FnMut(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<()> {
    let mut frame = 0;
    while frame < used.len() {
        let run = used[frame..].iter().take_while(|&&used| used).count();
        let from = frame * frame_bytes;
        let pieces = extent[from..][..run * frame_bytes].chunks_mut(PIECE_BYTES);
        for (at, piece) in (from..).step_by(PIECE_BYTES).zip(pieces) {
            visit(start + at as u64, piece)?;
        }
        frame += run.max(1);
    }
    Ok(())
}

/// Passes the arena's used frames to `visit` for saving, and releases each extent's memory afterwards.
pub(super) fn leave(
    arena: &mut Arena,
    visit: &mut impl FnMut(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<()> {
    let frame_bytes = arena.frame_bytes();
    let extent_bytes = arena.extent_bytes();
    let used = used(arena.made, &arena.free);
    let extents = std::mem::take(&mut arena.extents).into_iter();
    let used = used.chunks(extent_bytes / frame_bytes);
    for ((start, mut extent), used) in (0..).step_by(extent_bytes).zip(extents).zip(used) {
        visit_extent(start, &mut extent, used, frame_bytes, visit)?;
    }
    Ok(())
}

/// Maps the memory of a restored arena, and passes its used frames to `visit` for loading or verifying.
pub(super) fn enter(
    arena: &mut Arena,
    visit: &mut impl FnMut(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<()> {
    let frame_bytes = arena.frame_bytes();
    let extent_bytes = arena.extent_bytes();
    let used = used(arena.made, &arena.free);
    for (start, used) in (0..)
        .step_by(extent_bytes)
        .zip(used.chunks(extent_bytes / frame_bytes))
    {
        let mut extent = arena.new_extent()?;
        visit_extent(start, &mut extent, used, frame_bytes, visit)?;
        arena.extents.push(extent);
    }
    // Free frames may be holes in the file, so allocate them.
    arena.free.iter().try_for_each(|&frame| arena.reserve(frame))
}
