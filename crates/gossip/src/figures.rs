//! Gossip metrics, summed over all clusters that a process is a member of.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::envelope::Refused;
use crate::roster::Standing;
use crate::shell::Membership;

/// Pairs of metric label and count.
type Counted<const N: usize> = [(&'static str, u64); N];

/// A snapshot of the gossip metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Figures {
    /// The number of other cluster members in each [`Standing`].
    pub members: Counted<4>,
    /// Whether any cluster has no other live member.
    pub is_alone: bool,
    /// The number of gossip packets received (`in`) and sent (`out`).
    pub packets: Counted<2>,
    pub bytes: Counted<2>,
    /// Rejected packets, by reason.
    pub refused: Counted<{ Refused::REASONS.len() }>,
}

impl Figures {
    pub fn of<'m>(memberships: impl IntoIterator<Item = &'m Membership>) -> Self {
        let mut figures = Self {
            members: Standing::ALL.map(|standing| (standing.name(), 0)),
            is_alone: false,
            packets: [("in", 0), ("out", 0)],
            bytes: [("in", 0), ("out", 0)],
            refused: Refused::REASONS.map(|reason| (reason, 0)),
        };
        for membership in memberships {
            let members = membership.members();
            figures.is_alone |= members.iter().all(|member| member.standing == Standing::Gone);
            for (standing, (_, count)) in Standing::ALL.into_iter().zip(&mut figures.members) {
                *count += members
                    .iter()
                    .filter(|member| member.standing == standing)
                    .count() as u64;
            }
            let traffic = membership.traffic();
            add(&mut figures.packets, &traffic.packets);
            add(&mut figures.bytes, &traffic.bytes);
            add(&mut figures.refused, &traffic.refused);
        }
        figures
    }
}

fn add<const N: usize>(sums: &mut Counted<N>, counts: &[AtomicU64; N]) {
    for ((_, sum), count) in sums.iter_mut().zip(counts) {
        *sum += count.load(Ordering::Relaxed);
    }
}
