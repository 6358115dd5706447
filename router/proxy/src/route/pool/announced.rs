//! Server weights from DNS SRV records.

use placement::{HashKind, Weight};

/// One SRV weight per server of a pool, not all equal. Equal weights are ignored, because Kubernetes
/// publishes equal weights whose value changes with the number of pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SrvWeights(Vec<u16>);

impl SrvWeights {
    /// Collects the DNS SRV weights of a pool's servers. Returns `None` if any server has no weight or all
    /// weights are equal.
    pub(crate) fn of(weights: impl IntoIterator<Item = Option<u16>>) -> Option<Self> {
        let weights: Vec<u16> = weights.into_iter().collect::<Option<_>>()?;
        let differ = weights.windows(2).any(|pair| pair[0] != pair[1]);
        differ.then_some(Self(weights))
    }

    /// Keeps only the weights at the indexes `places`.
    pub(crate) fn only(&self, places: &[usize]) -> Self {
        Self(
            places
                .iter()
                .filter_map(|place| self.0.get(*place).copied())
                .collect(),
        )
    }

    /// Scales the weights for `hash`. Returns `None` if the hash does not use weights.
    pub(crate) fn under(&self, hash: HashKind) -> Option<Vec<Weight>> {
        let most = self.0.iter().copied().max().map_or(1.0, f64::from);
        let sum: f64 = self.0.iter().copied().map(f64::from).sum();
        let unit = match hash {
            _ if !hash.uses_weights() => return None,
            // WeightedCh3 expects weights from 0 to 1.
            HashKind::WeightedCh3 => most,
            // A server's points on the hash ring grow with its weight and cost memory, so scale the weights
            // to an average of 1.
            #[expect(clippy::cast_precision_loss, reason = "a thousand servers at most")]
            HashKind::Ring { .. } => sum / self.0.len() as f64,
            _ => 1.0,
        };
        let weight = |weight: &u16| Weight::new(f64::from(*weight) / unit).unwrap_or_default();
        Some(self.0.iter().map(weight).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::SrvWeights;

    fn under(weights: &[u16], hash: &str) -> Option<Vec<f64>> {
        let announced = SrvWeights::of(weights.iter().copied().map(Some))?;
        let weights = announced.under(hash.parse().expect("a hash"))?;
        Some(weights.into_iter().map(placement::Weight::get).collect())
    }

    #[test]
    fn weights_count_if_they_differ_and_the_hash_knows_what_to_do_with_them() {
        assert_eq!(under(&[33, 33, 33], "rendezvous"), None);
        assert_eq!(under(&[10, 30], "rendezvous"), Some(vec![10.0, 30.0]));
        assert_eq!(under(&[10, 30], "ketama"), Some(vec![10.0, 30.0]));
        assert_eq!(under(&[10, 30], "ring"), Some(vec![0.5, 1.5]));
        assert_eq!(under(&[15, 30], "WeightedCh3"), Some(vec![0.5, 1.0]));
        assert_eq!(under(&[10, 30], "Ch3"), None);
        assert_eq!(
            SrvWeights::of([Some(1), None]),
            None,
            "a server beside them has none"
        );
    }
}
