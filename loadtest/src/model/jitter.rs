//! Says which times to live a scenario's `workload.ttl.jitter` gives. Unlike `--ttl-jitter`, it also makes them longer.

use cache_node::embedded::{Jitter, JitterMode};
use protocol::Exptime;
use service::number::{count, three_digits};

use crate::cluster::{Behaviour, EARLY_JITTER};
use crate::scenario::{Mode, Scenario};

/// The scenario's jitter, if the client must add it because the run does not start cache-nodes.
pub(crate) fn client_jitter(scenario: &Scenario) -> Option<Jitter> {
    let cluster = &scenario.cluster;
    let is_foreign = cluster.mode == Mode::Attach || cluster.node.program.is_some();
    if !is_foreign {
        return None;
    }
    let share = scenario.workload.ttl.as_ref()?.jitter?;
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "from 0 to 1000"
    )]
    let permille = (share * 1000.0).round() as u32;
    let mode = match cluster.node.args.iter().any(|arg| arg == EARLY_JITTER) {
        true => JitterMode::Early,
        false => JitterMode::Symmetric,
    };
    Some(Jitter { permille, mode })
}

/// Returns `None` unless the scenario sets a jitter above 0.
pub(crate) fn range(scenario: &Scenario, behaviour: &Behaviour) -> Option<String> {
    let ttl = scenario.workload.ttl.as_ref()?;
    ttl.jitter.filter(|share| *share > 0.0)?;
    let jitter = client_jitter(scenario).unwrap_or(behaviour.server.ttl_jitter);
    if jitter.permille == 0 {
        return Some("The times to live have no jitter.".to_owned());
    }
    let bases = ttl.base.iter().map(|base| base.0);
    let ranges = bases.chain(ttl.mix.iter().map(|one| one.ttl)).map(|base| {
        let base = Exptime(
            i64::try_from((base.as_millis() + 500) / 1000)
                .unwrap_or(i64::MAX)
                .max(1),
        );
        let [base, least, most] = [base, jitter.apply(base, 0), jitter.apply(base, u32::MAX)]
            .map(|seconds| count(seconds.0.unsigned_abs()));
        format!("{base} s becomes {least} to {most} s")
    });
    let ranges = Vec::from_iter(ranges).join(", ");
    let share = three_digits(f64::from(jitter.permille) / 10.0);
    Some(match jitter.mode {
        JitterMode::Early => format!("Jitter makes each time to live up to {share} % shorter: {ranges}."),
        JitterMode::Symmetric => format!(
            "Jitter makes each time to live shorter or longer, by ±{share} %: {ranges}. That range is twice as wide as \
             that of `hearth cache-node --ttl-jitter {share}%`, which only shortens."
        ),
    })
}

#[cfg(test)]
mod tests {
    use crate::cluster::Behaviour;
    use crate::scenario::{Overrides, from_text};

    #[test]
    fn the_range_is_the_one_that_the_items_get() {
        for (node, ttl, expected) in [
            (
                "",
                r#"base = "60s", jitter = "10%""#,
                Some("±10 %: 60 s becomes 54 to 66 s."),
            ),
            (
                r#"program = "memcached""#,
                r#"base = "60s", jitter = "10%""#,
                Some("54 to 66 s"),
            ),
            (
                "",
                r#"mix = ["100s:0.5", "10s:0.5"], jitter = "20%""#,
                Some("80 to 120 s, 10 s becomes 8 to 12 s"),
            ),
            (
                r#"args = ["--ttl-jitter-mode=early"]"#,
                r#"base = "60s", jitter = "10%""#,
                Some("54 to 60 s"),
            ),
            (
                r#"args = ["--ttl-jitter=0"]"#,
                r#"base = "60s", jitter = "10%""#,
                Some("no jitter"),
            ),
            ("", r#"base = "60s""#, None),
        ] {
            let text = format!(
                r#"name = "jitter"
                cluster.node = {{ {node} }}
                workload.ttl = {{ {ttl} }}
                phase = [{{ name = "only", kind = "measure", duration = "1s" }}]"#
            );
            let scenario = from_text("jitter.toml", &text, &Overrides::default()).unwrap();
            let range = super::range(&scenario, &Behaviour::of(&scenario).unwrap());
            assert_eq!(range.is_some(), expected.is_some(), "{text}");
            let range = range.unwrap_or_default();
            assert!(range.contains(expected.unwrap_or_default()), "{range}");
        }
    }
}
