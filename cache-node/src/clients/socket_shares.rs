//! Divides a budget for the kernel's socket buffers among the connections that transfer large values.
//!
//! The kernel lets the buffers of each busy socket grow to megabytes. They fill while a writer waits for its turn or
//! a reader is slow, and control groups of version 2 charge them to the node.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The least receive buffer, which is also the kernel's default. Smaller values than this cannot fill it.
pub(crate) const SOCKET_BYTES_MIN: usize = 128 << 10;
/// The largest share, for a socket whose size the kernel no longer chooses.
const SHARE_BYTES_MAX: usize = 4 << 20;

/// The budget, and the number of connections that share it.
#[derive(Debug)]
pub(crate) struct SocketShares {
    limit_bytes: usize,
    members: AtomicUsize,
}

/// Whether receive buffers are filling up.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Demand {
    Usual,
    WritersWait,
}

impl Demand {
    /// While each socket could have this much, the kernel chooses the sizes. A value that does not fit into its
    /// receive buffer takes about a third more CPU time.
    const fn ample_bytes(self) -> usize {
        match self {
            Self::Usual => 256 << 10,
            Self::WritersWait => SHARE_BYTES_MAX,
        }
    }
}

/// The part of one connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum SocketShare {
    /// The connection has transferred no large value.
    #[default]
    None,
    /// The kernel chooses the sizes.
    Automatic,
    /// The socket has two to the power of this many bytes.
    Fixed(u8),
}

impl SocketShares {
    pub(super) fn new(limit_bytes: usize) -> Self {
        let members = AtomicUsize::new(0);
        Self { limit_bytes, members }
    }

    /// Updates the share of a connection that begins to transfer a large value. Returns its bytes if they change.
    pub(crate) fn renew(&self, share: &mut SocketShare, demand: Demand) -> Option<usize> {
        let members = match share {
            SocketShare::None => self.members.fetch_add(1, Ordering::Relaxed) + 1,
            SocketShare::Automatic | SocketShare::Fixed(_) => self.members.load(Ordering::Relaxed),
        };
        let bytes = (self.limit_bytes / members).clamp(1, SHARE_BYTES_MAX);
        if bytes >= demand.ample_bytes() && !matches!(share, SocketShare::Fixed(_)) {
            *share = SocketShare::Automatic;
            return None;
        }
        let power = bytes.ilog2().to_le_bytes()[0];
        let before = std::mem::replace(share, SocketShare::Fixed(power));
        (before != *share).then_some(1 << power)
    }

    /// Ends the share of a connection that closes.
    pub(crate) fn leave(&self, share: SocketShare) {
        if share != SocketShare::None {
            self.members.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_shrink_in_a_crowd_and_grow_when_it_has_left() {
        let shares = SocketShares::new(2 << 20);
        let mut all = [SocketShare::None; 16];
        let kib = |share: &mut SocketShare, demand| shares.renew(share, demand).map(|bytes| bytes >> 10);
        let first = all.each_mut().map(|share| kib(share, Demand::Usual));
        assert_eq!([first[7], first[8], first[15]], [None, Some(128), Some(128)]);
        assert_eq!(
            [0, 15].map(|at| kib(&mut all[at], Demand::Usual)),
            [Some(128), None]
        );
        all[2..].iter().for_each(|share| shares.leave(*share));
        assert_eq!(
            [0, 1].map(|at| kib(&mut all[at], Demand::Usual)),
            [Some(1024), None]
        );
        assert_eq!(kib(&mut all[1], Demand::WritersWait), Some(1024));
    }
}
