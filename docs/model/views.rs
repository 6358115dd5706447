//! Views, leases and logs of missed keys. **Members do not run this protocol yet.**
//!
//! Raft, which is one atomic log here, decides on a *view*: an epoch, the voters, the servers in service, and the phase
//! of a resize. An acknowledged write is on every replica that can answer, or in a log which that replica must apply
//! before it answers again. `leases.rs`, `replicas.rs` and `pool.rs` each check a part of that, and list its rules.
//!
//! `rustc -O --edition 2021 views.rs && ./views [--ops 3] [--only PART_OF_A_NAME] [--trace]`

#[path = "views/explorer.rs"]
mod explorer;
#[path = "views/mask.rs"]
mod mask;

#[path = "views/history.rs"]
mod history;

#[path = "views/leases.rs"]
mod leases;
#[path = "views/pool.rs"]
mod pool;
#[path = "views/replicas.rs"]
mod replicas;

use explorer::Findings;
use history::Kind;
use leases::ServerClock;
use pool::Command;
use replicas::{LastReplica, Path};

#[derive(Clone, Copy, PartialEq)]
enum Size {
    Small,
    Large,
}

#[derive(Clone, Copy, PartialEq)]
enum Expected {
    Holds,
    Fails,
}

/// Prints a line for each search that is selected.
struct Report {
    only: String,
    prints_traces: bool,
    has_surprise: bool,
}

impl Report {
    fn line(&mut self, name: &str, expected: Expected, search: impl FnOnce() -> Findings) {
        if !name.contains(&self.only) {
            return;
        }
        let Findings { states, fault, note } = search();
        let (outcome, found) = match &fault {
            Some((fault, _)) => (format!("{fault:?}").to_uppercase(), Expected::Fails),
            None => ("holds".to_owned(), Expected::Holds),
        };
        self.has_surprise |= found != expected;
        let remark = if found == expected {
            ""
        } else {
            "  NOT AS EXPECTED"
        };
        println!("{name:<60} {outcome:<6} {states:>9} states  {note}{remark}");
        if let Some((_, trace)) = fault.filter(|_| self.prints_traces) {
            for (action, who, place) in trace {
                println!("    {action} ({who}, {place})");
            }
        }
    }
}

fn check_leases(report: &mut Report) {
    report.line("leases: a return, new voters, restarts", Expected::Holds, || {
        leases::check(None, ServerClock::Runs)
    });
    report.line("leases: the limit of a clock that stops", Expected::Fails, || {
        leases::check(None, ServerClock::MayStop)
    });
    for rule in leases::RULES {
        report.line(&format!("leases without {rule:?}"), Expected::Fails, || {
            leases::check(Some(rule), ServerClock::Runs)
        });
    }
}

/// Every pair of writes but two repairs.
fn pairs() -> Vec<Vec<Kind>> {
    let kinds = [Kind::Incr, Kind::Add, Kind::Set, Kind::Delete, Kind::Repair];
    let mut pairs = Vec::new();
    for (index, first) in kinds[..4].iter().enumerate() {
        pairs.extend(kinds[index..].iter().rev().map(|second| vec![*first, *second]));
    }
    pairs
}

/// A write's place decides the rank of its first token, so each mix is rotated.
fn triples() -> Vec<Vec<Kind>> {
    use Kind::{Add, Delete, Incr, Repair, Set};
    let mut triples = Vec::new();
    for mix in [
        [Incr, Incr, Repair],
        [Add, Delete, Add],
        [Set, Delete, Repair],
        [Set, Incr, Incr],
    ] {
        triples.extend((0..3).map(|by| [&mix[by..], &mix[..by]].concat()));
    }
    triples
}

fn check_replicas(report: &mut Report, size: Size) {
    use replicas::{Rule, Setup};
    use Kind::{Add, Delete, Incr, Repair, Set};
    let pairs = pairs();
    let triples = triples();
    let some_pairs = [
        vec![Incr, Repair],
        vec![Incr, Incr],
        vec![Add, Add],
        vec![Set, Delete],
    ];
    let staged = |views| Setup {
        without: None,
        views,
        crashes: 0,
        path: Path::Staged,
        last_replica: LastReplica::Stays,
    };
    let leader = |views| Setup {
        path: Path::Leader,
        ..staged(views)
    };
    let fragile = |views| Setup {
        last_replica: LastReplica::MayFail,
        ..staged(views)
    };
    let crash = |setup| Setup { crashes: 1, ..setup };
    let mut holds = |name: &str, setups: &[Setup], mixes: &[Vec<Kind>]| {
        report.line(&format!("replicas: {name}"), Expected::Holds, || {
            replicas::check(setups, mixes)
        });
    };
    holds(
        "three writes, pauses, both paths",
        &[leader(0), staged(0)],
        &triples,
    );
    holds(
        "a write, a repair, two views, a crash",
        &[crash(staged(2))],
        &some_pairs[..1],
    );
    holds(
        "a write, a repair, three views",
        &[staged(3), fragile(3)],
        &some_pairs[..1],
    );
    if size == Size::Large {
        holds("two writes, two views, a crash", &[crash(staged(2))], &pairs);
        holds(
            "two writes on the leader path, two views, a crash",
            &[crash(leader(2))],
            &some_pairs,
        );
        holds(
            "two writes, three views",
            &[staged(3), fragile(3)],
            &some_pairs[1..],
        );
        holds(
            "a write, a repair, and the last replica crashes",
            &[crash(fragile(3))],
            &some_pairs[..1],
        );
        holds("a write, a repair, four views", &[staged(4)], &some_pairs[..1]);
        holds("three writes, one view", &[staged(1)], &triples[..1]);
    }
    for (rule, setup, mixes) in [
        (Rule::OnlyLeasedServersAnswer, staged(2), &pairs),
        (Rule::EpochsAreChecked, staged(2), &pairs),
        (Rule::SkipsAreLogged, staged(2), &pairs),
        (Rule::ReturnsEndWrites, fragile(3), &pairs),
        (Rule::TokensAreChecked, leader(0), &pairs),
        (Rule::FloorsRefuse, staged(0), &triples),
        (Rule::BreakersRankHigher, staged(0), &triples),
        (Rule::FloorsBeforeRelease, leader(0), &triples),
        (Rule::ClosedUntilClean, staged(2), &pairs),
        (Rule::LogsCloseFirst, staged(2), &pairs),
        (Rule::MissingLogsDrop, fragile(3), &pairs),
        (Rule::NewRunsRejoin, crash(staged(2)), &pairs),
        (Rule::RefillsComeFirst, staged(3), &pairs),
    ] {
        let setup = Setup {
            without: Some(rule),
            ..setup
        };
        report.line(&format!("replicas without {rule:?}"), Expected::Fails, || {
            replicas::check(&[setup], mixes)
        });
    }
}

fn check_pool(report: &mut Report, size: Size) {
    use pool::{Rule, Setup, ALL};
    use Command::{Delete, Flush, Set};
    let one = |failing, service_changes, phases| Setup {
        without: None,
        placements: [0b001, 0b010],
        failing,
        service_changes,
        phases,
    };
    let two = |failing, service_changes, phases| Setup {
        placements: [0b011, 0b110],
        ..one(failing, service_changes, phases)
    };
    let both = |service_changes, phases| {
        [
            one(ALL, service_changes, phases),
            two(ALL, service_changes, phases),
        ]
    };
    let short: &[&[Command]] = &[&[Delete], &[Flush]];
    let long: &[&[Command]] = &[&[Set, Delete], &[Set, Flush], &[Flush, Set]];
    let mut holds = |name: &str, setups: &[Setup], scripts: &[&[Command]]| {
        report.line(&format!("pool: {name}"), Expected::Holds, || {
            pool::check(setups, scripts)
        });
    };
    holds(
        "one replica, four changes of service",
        &[one(ALL, 4, 0)],
        &short[..1],
    );
    holds("both replicas go and return", &[two(0b011, 4, 0)], short);
    holds("two commands, two changes of service", &both(2, 0), long);
    holds("two commands, three phases", &both(0, 3), long);
    holds("a server is out for two phases", &[two(0b001, 2, 2)], &short[..1]);
    if size == Size::Large {
        holds("two commands, three changes of service", &both(3, 0), long);
        holds("any four changes of service", &both(4, 0), short);
        holds("any two changes of service, two phases", &both(2, 2), short);
    }
    for (rule, setup) in [
        (Rule::SharedKeysStayClosed, two(0b011, 4, 0)),
        (Rule::BystandersLog, one(ALL, 2, 0)),
        (Rule::BystanderLogsAreNeeded, one(ALL, 4, 0)),
        (Rule::ClosedServersGiveLogs, two(0b011, 4, 0)),
        (Rule::FlushesAwaitAll, two(ALL, 0, 0)),
        (Rule::FlushesAreLogged, two(ALL, 2, 0)),
        (Rule::FlushesCarryEpoch, two(ALL, 2, 0)),
        (Rule::CopiesNameTheirFlush, two(ALL, 0, 0)),
        (Rule::GetsNameThePhase, two(ALL, 0, 1)),
        (Rule::CopiesCarryEpoch, two(ALL, 0, 2)),
        (Rule::PhasesAwaitServers, two(ALL, 0, 1)),
        (Rule::LeftoversAreDropped, two(ALL, 0, 2)),
        (Rule::MissedPhasesEmpty, two(0b001, 2, 2)),
    ] {
        let setup = Setup {
            without: Some(rule),
            ..setup
        };
        report.line(&format!("pool without {rule:?}"), Expected::Fails, || {
            pool::check(&[setup], short)
        });
    }
}

fn main() {
    let args: Vec<String> = std::env::args().collect();
    let value_of = |name: &str| {
        let at = args.iter().position(|arg| arg == name)?;
        Some(args.get(at + 1).expect("a value").as_str())
    };
    let size = match value_of("--ops") {
        None | Some("2") => Size::Small,
        Some("3") => Size::Large,
        Some(_) => panic!("--ops is 2 or 3"),
    };
    let mut report = Report {
        only: value_of("--only").unwrap_or_default().to_owned(),
        prints_traces: args.iter().any(|arg| arg == "--trace"),
        has_surprise: false,
    };
    check_leases(&mut report);
    check_replicas(&mut report, size);
    check_pool(&mut report, size);
    std::process::exit(i32::from(report.has_surprise));
}
