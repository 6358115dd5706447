//! The sentences of `resize` about what follows from a user's own numbers, beside what its runs have measured.

use std::ops::RangeInclusive;

use super::change::times_words;
use crate::number::{percent, whole};
use crate::program;
use crate::workload::fit::{Numbers, Outlook};

/// The first moment of a cold change that loses this share of the items.
pub(crate) fn first_moment(hit_rate: f64, lost: f64, reads: f64) -> String {
    if lost <= 0.0 {
        return "No key loses all its copies, so even a cold change keeps the hit rate.".to_owned();
    }
    let first = hit_rate * (1.0 - lost);
    let usual = match hit_rate < 0.999 {
        true => format!(
            ", {} its usual number",
            times_words((1.0 - first) / (1.0 - hit_rate))
        ),
        false => String::new(),
    };
    format!(
        "A cold change loses {} of the items. In its first moment, the hit rate is {}, and the database gets reads at \
         a rate of {} a second{usual}. The most popular keys come back at once, so the figures of the runs, \
         which are means over a second or more, are better.",
        percent(Some(lost)),
        percent(Some(first)),
        whole((1.0 - first) * reads)
    )
}

fn between(range: &RangeInclusive<f64>, text: impl Fn(f64) -> String) -> String {
    match [*range.start(), *range.end()].map(text) {
        [least, most] if least == most => format!("about {least}"),
        [least, most] => format!("{least} to {most}"),
    }
}

fn two_digits(count: f64) -> String {
    let step = 10_f64.powf((count.max(10.0).log10() - 1.0).floor());
    whole((count / step).round() * step)
}

fn roughly(seconds: f64) -> String {
    match seconds {
        ..100.0 => format!("{:.0} s", seconds.max(1.0)),
        ..6_000.0 => format!("{:.0} min", seconds / 60.0),
        ..172_800.0 => format!("{:.0} h", seconds / 3_600.0),
        _ => format!("{} days", whole(seconds / 86_400.0)),
    }
}

/// What comes after the first moment. `shrinking` is the number of servers before, divided by that after.
pub(crate) fn recovery(outlook: &Outlook, site: &Numbers, shrinking: f64) -> String {
    let course = match outlook {
        Outlook::Back { seconds, .. } if *seconds.end() < 1.0 => {
            return "The database's reads stay within a tenth of their usual number.".to_owned();
        }
        Outlook::Back {
            seconds,
            extra_misses,
        } => format!(
            "After a cold change, the hit rate is back after {}. Until then, the database gets {} extra reads.",
            between(seconds, roughly),
            between(extra_misses, two_digits)
        ),
        Outlook::Lower { hit_rate } => format!(
            "With less memory, the hit rate settles at {}, cold or warm. The database then gets {} \
             reads a second, instead of {}. To keep the hit rate, give each server {} % more memory.",
            between(hit_rate, |share| percent(Some(share))),
            between(&(*hit_rate.end()..=*hit_rate.start()), |share| two_digits(
                (1.0 - share) * site.reads
            )),
            two_digits(site.miss_rate * site.reads),
            whole((100.0 * (shrinking - 1.0)).ceil())
        ),
    };
    format!(
        "{course} The ranges are calculated. Your place in them depends on how popular your keys are. To know, run `{} record`, and give \
         its file to --trace.",
        program::name()
    )
}
