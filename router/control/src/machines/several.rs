//! The host names with several IP addresses. These may be different caches, and a name must stand for one.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// The pause before the addresses are probed again, if none has answered.
const PROBE_AGAIN: Duration = Duration::from_secs(1);

/// The result of a probe: the server's address, its IP addresses, and those of one machine if any has answered.
pub(crate) type Narrowed = (String, Vec<IpAddr>, Option<Vec<IpAddr>>);

#[derive(Debug)]
enum Probe {
    Runs,
    Failed(Instant),
    Found(Vec<IpAddr>),
}

/// For each address, the IP addresses that were probed last.
#[derive(Debug, Default)]
pub(crate) struct Several(BTreeMap<String, (Vec<IpAddr>, Probe)>);

impl Several {
    /// Whether a probe of the `ips` in use for `address` must begin now.
    pub(crate) fn begins_probe(&mut self, address: &str, ips: &[IpAddr], now: Instant) -> bool {
        let is_due = match self.0.get(address) {
            Some((_, Probe::Found(found))) if found == ips => false,
            Some((probed, probe)) if probed == ips => {
                matches!(probe, Probe::Failed(at) if now >= *at + PROBE_AGAIN)
            }
            _ => ips.len() > 1,
        };
        if is_due {
            self.0.insert(address.to_owned(), (ips.to_vec(), Probe::Runs));
        }
        is_due
    }

    pub(crate) fn learn(&mut self, (address, ips, found): Narrowed, now: Instant) {
        if let Some((_, probe)) = self.0.get_mut(&address).filter(|(probed, _)| *probed == ips) {
            *probe = found.map_or(Probe::Failed(now), Probe::Found);
        }
    }

    /// Forgets the addresses that are no longer in use.
    pub(crate) fn keep(&mut self, is_used: impl Fn(&str) -> bool) {
        self.0.retain(|address, _| is_used(address));
    }

    /// The part of the `recorded` IP addresses that the entry should keep.
    pub(super) fn narrowed(&self, address: &str, recorded: &[IpAddr]) -> Option<Vec<IpAddr>> {
        match self.0.get(address)? {
            (probed, Probe::Found(found)) if probed == recorded => Some(found.clone()),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::{PROBE_AGAIN, Several};

    #[test]
    fn several_addresses_are_probed_until_one_answers() {
        let ips = [1, 2, 3].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut several = Several::default();
        let now = servers::clock::now();
        assert!(!several.begins_probe("a:1", &ips[..1], now));
        assert!(several.begins_probe("a:1", &ips, now) && !several.begins_probe("a:1", &ips, now));
        several.learn(("a:1".to_owned(), ips.to_vec(), None), now);
        assert!(!several.begins_probe("a:1", &ips, now));
        assert!(several.begins_probe("a:1", &ips, now + PROBE_AGAIN));
        several.learn(("a:1".to_owned(), ips.to_vec(), Some(ips[1..].to_vec())), now);
        assert_eq!(several.narrowed("a:1", &ips).as_deref(), Some(&ips[1..]));
        assert_eq!(several.narrowed("a:1", &ips[..2]), None);
        assert!(!several.begins_probe("a:1", &ips[1..], now));
    }
}
