//! `loadtest compare`: compares runs side by side, with the first as the baseline.

use std::path::{Path, PathBuf};

use super::output::{self, Content};
use super::refuse;
use crate::exit::Exit;
use crate::report::compare::{Comparison, Runs, violations};
use crate::report::table::wrapped;
use crate::report::{page, read, write};

/// The arguments of `loadtest compare`.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct CompareArgs {
    /// Directories of two or more runs, the baseline first. Join repeated runs with commas
    #[arg(value_name = "RUN[,RUN…]", required = true, num_args = 2..)]
    pub runs: Vec<String>,
    /// Exit with 99 if this metric became worse by more than the noise, or by more than a limit. "" means all metrics. Examples: --fail-on
    /// hit_rate, --fail-on 'hit_rate.min < -1pp'
    #[arg(long, value_name = "METRIC")]
    pub fail_on: Vec<String>,
    /// Also write an HTML report to this file. Example: --out page.html
    #[arg(short, long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

/// Reads the runs, prints their comparison and applies the `--fail-on` checks.
#[must_use]
pub(crate) fn main(args: &CompareArgs) -> Exit {
    if let Some(path) = &args.out
        && let Err(exit) = output::check("--out", path, Content::Page, &[])
    {
        return exit;
    }
    let group = |paths: &String| {
        // A comma can also be part of a directory's name.
        let all = match Path::new(paths).exists() {
            true => vec![paths.as_str()],
            false => paths.split(',').collect(),
        };
        let runs = all.iter().map(|path| read(Path::new(path)));
        Ok(Runs {
            name: Path::new(all[0])
                .file_name()
                .map_or_else(|| paths.clone(), |name| name.to_string_lossy().into_owned()),
            runs: runs.collect::<Result<_, _>>()?,
        })
    };
    let groups = args
        .runs
        .iter()
        .map(group)
        .collect::<Result<Vec<Runs>, crate::report::ArtefactError>>();
    match groups {
        Ok(mut groups) => {
            shorten(&mut groups);
            conclude(
                &groups,
                &Comparison::of(&groups),
                &args.fail_on,
                args.out.as_deref(),
                super::print,
            )
        }
        Err(error) => refuse(&error, Exit::BadInput),
    }
}

/// Shortens run names such as `hearth-20261224T121817Z` to `hearth` or `hearth 12:18:17`, as long as the
/// names stay unique.
fn shorten(groups: &mut [Runs]) {
    let forms: [fn(&str, &str) -> String; 2] = [
        |name, _| name.to_owned(),
        |name, time| format!("{name} {}:{}:{}", &time[9..11], &time[11..13], &time[13..15]),
    ];
    for form in forms {
        let short = |name: &str| match name.rsplit_once('-') {
            Some((name, time)) if time.len() == 16 && time.is_ascii() && time.ends_with('Z') => {
                form(name, time)
            }
            _ => name.to_owned(),
        };
        let names: Vec<String> = groups.iter().map(|group| short(&group.name)).collect();
        let is_unique = |name: &String| names.iter().filter(|other| *other == name).count() == 1;
        if names.iter().all(is_unique) {
            groups
                .iter_mut()
                .zip(names)
                .for_each(|(group, name)| group.name = name);
            return;
        }
    }
}

/// Prints the comparison table, writes the HTML page and applies the `--fail-on` checks.
pub(super) fn conclude(
    groups: &[Runs],
    comparison: &Comparison,
    fail_on: &[String],
    out: Option<&Path>,
    print: impl Fn(&str) -> Exit,
) -> Exit {
    let mut text = comparison.text(groups);
    let worse: Result<Vec<_>, String> = fail_on
        .iter()
        .map(|wanted| violations(groups, comparison, wanted))
        .collect();
    let worse = match worse {
        Ok(worse) => worse.concat(),
        Err(why) => return refuse(&why, Exit::BadInput),
    };
    for told in &worse {
        text += &format!("FAILED  {}\n", wrapped(told, 72).join("\n        "));
    }
    if let Some(path) = out {
        let page = page::comparison(groups, comparison);
        if let Err(error) = write(path, &page) {
            return refuse(&error, Exit::RunError);
        }
        text += &format!("comparison: {}\n", path.display());
    }
    match print(&text) {
        Exit::Pass if !worse.is_empty() => Exit::ThresholdFailed,
        printed => printed,
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Runs, shorten};
    use crate::report::card;
    use crate::runner::{prepare, simulate};
    use crate::scenario::{Overrides, from_text};

    #[test]
    fn runs_are_called_by_their_scenario_if_that_tells_them_apart() {
        let names = |names: [&str; 2]| {
            let mut groups = names.map(|name| Runs {
                name: name.to_owned(),
                runs: Vec::new(),
            });
            shorten(&mut groups);
            groups.map(|group| group.name)
        };
        assert_eq!(names(["hearth-20261224T121817Z", "my-run"]), ["hearth", "my-run"]);
        assert_eq!(
            names(["resize-20261224T121817Z", "resize-20261224T122817Z"]),
            ["resize 12:18:17", "resize 12:28:17"]
        );
        let same = ["resize-20261224T121817Z", "resize-20261225T121817Z"];
        assert_eq!(names(same), same);
    }

    fn flowing(text: &str) -> String {
        text.split_whitespace().collect::<Vec<_>>().join(" ")
    }

    /// The end of a comparison's output, from its last question on.
    fn verdict(groups: &[Runs]) -> String {
        let text = flowing(&Comparison::of(groups).text(groups));
        text.rsplit_once("What should I do? ").unwrap().1.to_owned()
    }

    /// Simulates `event` once with each setting.
    fn simulated(event: &str, settings: &[&str]) -> Vec<Runs> {
        let text = format!(
            r#"name = "small"
            cluster = {{ nodes = 4, router = {{ warm = false }} }}
            workload = {{ keys = 2_000, popularity = {{ dist = "zipf", alpha = 0.9 }}, lone_get = 0.05 }}
            load = {{ rate = 2000 }}
            phase = [
                {{ name = "fill", kind = "warmup", until = "steady", max = "1s" }},
                {{ name = "before", kind = "baseline", duration = "2s" }},
                {{ name = "after", kind = "measure", duration = "6s" }},
            ]
            event = [{event}]"#
        );
        let group = |setting: &&str| {
            let overrides = Overrides {
                set: vec![(*setting).to_owned()],
                ..Overrides::default()
            };
            let scenario = from_text("small.toml", &text, &overrides).unwrap();
            Runs {
                name: (*setting).to_owned(),
                runs: vec![simulate(&scenario, &prepare(&scenario).unwrap()).unwrap()],
            }
        };
        settings.iter().map(group).collect()
    }

    #[test]
    fn neither_a_seed_nor_a_hash_wins_by_the_keys_that_a_stopped_server_had() {
        let settings = [
            "seed=1",
            "seed=2",
            "seed=3",
            "cluster.hash=jump",
            "cluster.hash=modulo",
        ];
        let groups = simulated(
            r#"{ at = "after", do = "stop_node", down = "1s", warm = true }"#,
            &settings,
        );
        assert!(
            verdict(&groups).starts_with("Choose freely"),
            "{}",
            verdict(&groups)
        );
    }

    #[test]
    fn a_loss_that_one_run_counts_as_lasting_makes_that_run_no_better() {
        let mut groups = simulated(r#"{ at = "after", do = "flush" }"#, &["seed=1", "seed=1"]);
        let effect = groups[1].runs[0].measured.events[0].after.effect.as_mut();
        effect.unwrap().passing *= 0.4;
        assert!(
            verdict(&groups).starts_with("Choose freely"),
            "{}",
            verdict(&groups)
        );
    }

    #[test]
    fn a_second_copy_is_advised_only_where_the_routers_copying_cannot_help() {
        let settings = ["cluster.copies=1", "cluster.copies=2"];
        let replaced = simulated(r#"{ at = "after", do = "replace_node" }"#, &settings);
        let card = flowing(&card::text(&replaced[0].runs[0]));
        assert!(
            card.contains("router migrate") && !card.contains("--copies"),
            "{card}"
        );
        let advice = verdict(&replaced);
        assert!(
            advice.starts_with("Choose “cluster.copies=2”") && advice.contains("without a second replica"),
            "{advice}"
        );
        let stopped = simulated(r#"{ at = "after", do = "stop_node" }"#, &settings);
        assert!(
            verdict(&stopped).starts_with("Choose “cluster.copies=2”"),
            "{}",
            verdict(&stopped)
        );
    }

    #[test]
    fn the_advice_chooses_the_run_that_the_verdict_calls_better() {
        let settings = ["cluster.copies=1", "cluster.copies=2"];
        for action in ["remove_node", "replace_node"] {
            let groups = simulated(&format!(r#"{{ at = "after", do = "{action}" }}"#), &settings);
            let sentence = Comparison::of(&groups).sentence;
            assert!(sentence.contains("cluster.copies=2 is better"), "{sentence}");
            let advice = verdict(&groups);
            assert!(
                advice.starts_with("Choose “cluster.copies=2”") && !advice.contains("more memory"),
                "{advice}"
            );
        }
    }

    #[test]
    fn a_report_says_what_a_change_was_and_names_the_cure_that_fits() {
        for (event, said, unsaid) in [
            (
                r#"do = "stop_node", down = "100ms""#,
                &["node4 went down and came back empty", "--persist"][..],
                "its items",
            ),
            (
                r#"do = "stop_node", down = "1s", warm = true"#,
                &["node4 went down and came back with its items"],
                "--persist",
            ),
            (
                r#"do = "stop_node""#,
                &["node4 stopped", "--copies 2"],
                "--persist",
            ),
            (
                r#"do = "warmup_route" }, { at = "after+2s", do = "warmup_route", on = false"#,
                &["WarmUpRoute", "hearth replace"],
                "--copies",
            ),
        ] {
            let groups = simulated(&format!(r#"{{ at = "after", {event} }}"#), &["seed=1"]);
            let card = flowing(&card::text(&groups[0].runs[0]));
            assert!(
                said.iter().all(|words| card.contains(words)) && !card.contains(unsaid),
                "{card}"
            );
        }
    }
}
