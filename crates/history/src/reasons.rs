//! The misses by reason in one time step.

use miss_reason::{ByReason, Reason};

use crate::point::{MEASURES, UNKNOWN, pack, unpack};
use crate::series::Step;

/// The storage resolution, in misses per second.
const UNIT: f64 = 1e-3;

/// Misses per second by reason, or `None` if they are unknown.
impl Step for Option<ByReason> {
    fn pack(&self) -> [u16; MEASURES] {
        self.map_or([UNKNOWN; MEASURES], |rates| {
            Reason::ALL.map(|reason| pack(rates[reason] / UNIT))
        })
    }

    fn unpack(packed: &[u16; MEASURES]) -> Self {
        let rates = ByReason::from_fn(|reason| unpack(packed[reason as usize]).unwrap_or(f64::NAN) * UNIT);
        rates.total().is_finite().then_some(rates)
    }

    fn mean(steps: &[Self]) -> Self {
        let mut sum = ByReason::default();
        let mut known = 0.0;
        for rates in steps.iter().flatten() {
            sum += *rates;
            known += 1.0;
        }
        (known > 0.0).then(|| sum.times(1.0 / known))
    }
}
