//! The state of a cluster's machines in one time step.

use crate::point::{MEASURES, UNKNOWN, pack, unpack};
use crate::series::Step;

/// The storage resolution of the counts. It is a power of two, so that whole numbers stay exact.
const COUNT_UNIT: f64 = 1.0 / 1024.0;
const UNITS: [f64; FIELDS] = [COUNT_UNIT, COUNT_UNIT, COUNT_UNIT, COUNT_UNIT, 1024.0];
const FIELDS: usize = 5;

/// In a step of the day or the week, each figure is a mean.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub struct Machines {
    /// The machines whose clients the step includes, and those that it lacks.
    pub counted: f64,
    pub missing: f64,
    /// The servers of the pool, and those of them that answer and need no refill.
    pub servers: f64,
    pub in_sync: f64,
    /// The size of the items, without further replicas.
    pub memory_bytes: f64,
}

impl Machines {
    const fn fields(self) -> [f64; FIELDS] {
        [
            self.counted,
            self.missing,
            self.servers,
            self.in_sync,
            self.memory_bytes,
        ]
    }

    const fn of([counted, missing, servers, in_sync, memory_bytes]: [f64; FIELDS]) -> Self {
        Self {
            counted,
            missing,
            servers,
            in_sync,
            memory_bytes,
        }
    }
}

/// `None` if the step was not recorded.
impl Step for Option<Machines> {
    fn pack(&self) -> [u16; MEASURES] {
        let mut packed = [UNKNOWN; MEASURES];
        let fields = self.iter().flat_map(|machines| machines.fields());
        for ((cell, value), unit) in packed.iter_mut().zip(fields).zip(UNITS) {
            *cell = pack(value / unit);
        }
        packed
    }

    fn unpack(packed: &[u16; MEASURES]) -> Self {
        let field = |place: usize| unpack(packed[place]).map_or(f64::NAN, |value| value * UNITS[place]);
        (packed[0] != UNKNOWN).then(|| Machines::of(std::array::from_fn(field)))
    }

    fn mean(steps: &[Self]) -> Self {
        let mean = |place: usize| {
            let values = steps.iter().flatten().map(|step| step.fields()[place]);
            let known = values.filter(|value| value.is_finite());
            let (sum, count) = known.fold((0.0, 0.0), |(sum, count), value| (sum + value, count + 1.0));
            sum / count
        };
        (steps.iter().any(Option::is_some)).then(|| Machines::of(std::array::from_fn(mean)))
    }
}
