//! The screen of `hearth status`.

mod backlog;
pub(crate) mod capacity;
pub(crate) mod findings;
pub(crate) mod held;
mod machines;
pub(crate) mod members;
mod overview;
mod problem;
mod problems;
pub(crate) mod readiness;
mod regions;
mod router_problems;
mod server_state;
mod shortage;
mod slow;
mod unwritten;
mod versions;

use std::collections::BTreeSet;

use admin_api::change::Change;
use admin_api::checks::{Contact, Overview, Pool, Report, Router, Server};
pub(crate) use backlog::pending_deletes;
use overview::hit_rate_at;
pub(crate) use overview::{Cluster, gets, way_to_coordinator, why_reads_miss};
pub(crate) use problem::Problem;
pub(crate) use problems::{notes, problems};
use service::number::{bytes, count};

use crate::progress::{Bar, steps};
use crate::text::{WIDTH, millis, paragraph, percent, several, table_within, time};

/// Longer tables show only this many rows, first those that are not in order. `--json` has all.
const SERVER_ROWS: usize = 8;
const ROUTER_ROWS: usize = 4;
/// The table of servers gets shorter, down to this many rows, if problems need the room on the screen.
const SERVER_ROWS_MIN: usize = 4;
const SCREEN_LINES: usize = 24;

/// The result of `hearth status`, with its exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Well = 0,
    Unwell = 1,
    /// No problem was found, but not all routers could be asked.
    Unknown = 3,
}

impl Verdict {
    pub(crate) fn of(cluster: &Overview, problems: &[Problem]) -> Self {
        match (problems.is_empty(), cluster.unknown_routers()) {
            (false, _) => Self::Unwell,
            (true, 0) => Self::Well,
            (true, _) => Self::Unknown,
        }
    }
}

pub(crate) fn text(cluster: &Overview, problems: &[Problem], notes: &BTreeSet<String>) -> String {
    if members::is_waiting(cluster) {
        return "Cluster   none yet\n\n".to_owned() + &list(problems);
    }
    let screen = |server_rows| screen(cluster, problems, notes, server_rows);
    let mut screens = (SERVER_ROWS_MIN..=SERVER_ROWS).rev().map(screen);
    let fitting = screens.find(|screen| screen.lines().count() <= SCREEN_LINES);
    fitting.unwrap_or_else(|| screen(SERVER_ROWS))
}

fn screen(cluster: &Overview, problems: &[Problem], notes: &BTreeSet<String>, server_rows: usize) -> String {
    let change = cluster.change();
    let mut routers = Vec::from_iter(
        cluster
            .routers
            .iter()
            .filter(|router| !cluster.is_restarted(router)),
    );
    routers.sort_by_key(|router| &router.name);
    let machines = machines::machines(cluster);
    let mut out = match (&machines, &change.cluster) {
        (Some(machines), known) => {
            let name = known.as_ref().map(|known| format!("{}, ", known.name));
            let role = machines
                .iter()
                .find(|machine| machine.is_coordinator && machines.len() > 1);
            let role = role.map(|machine| format!(", coordinator on {}", machine.name));
            let name = name.unwrap_or_default();
            let role = role.unwrap_or_default();
            paragraph(
                "Cluster   ",
                &format!("{name}{}{role}", several(machines.len(), "machine")),
            )
        }
        (None, Some(known)) => {
            let role = match overview::coordinator(cluster) {
                Some(coordinator) if routers.len() > 1 => format!(", coordinator on {}", coordinator.name),
                _ => String::new(),
            };
            let routers = several(routers.len(), "router");
            paragraph("Cluster   ", &format!("{}, {routers}{role}", known.name))
        }
        (None, None) => paragraph("Cluster   ", "one router without a coordinator"),
    };
    out.extend(versions::summary(cluster).map(|summary| paragraph("Version   ", &summary)));
    out += &format!("Hit rate  {}\n", overview::hit_rate_in_words(cluster));
    out.extend(overview::misses_in_words(cluster).map(|why| paragraph("Misses    ", &why)));
    for pool in &cluster.pools {
        let replicas = match change.copies.get(&pool.name) {
            Some(replicas) if members::lacks_coordinator(cluster) => {
                format!("{} replicas, unchecked without a coordinator", replicas.wanted)
            }
            Some(replicas) => format!("{} of {} replicas are in sync", replicas.full, replicas.wanted),
            None if pool.copies > 1 => format!("{} replicas", pool.copies),
            None => "no replicas".to_owned(),
        };
        let servers = several(
            pool.servers.iter().filter(|server| !server.leaves).count(),
            "server",
        );
        out += &paragraph(
            "Pool      ",
            &format!("{}: {servers}, {replicas}{}", pool.name, capacity::summary(pool)),
        );
    }
    out.extend(regions::summaries(cluster).map(|summary| paragraph("Region    ", &summary)));
    out.extend(backlog::summary(cluster).map(|summary| paragraph("Deletes   ", &summary)));
    out.extend(
        machines
            .as_ref()
            .and_then(|_| held::Held::of(cluster))
            .map(|held| paragraph("Memory    ", &held.summary())),
    );
    out += &running(&change);
    out += &match &machines {
        Some(machines) => {
            stop_line(cluster)
                + &limited(
                    machines::room(machines),
                    machines::HEADINGS,
                    machines.iter().map(machines::row).collect(),
                    server_rows,
                )
        }
        None => servers_and_routers(cluster, &change, routers, server_rows),
    };
    out += "\n";
    out.extend(notes.iter().map(|note| paragraph("Note: ", note)));
    out + &list(problems) + &last_line(cluster, Verdict::of(cluster, problems))
}

fn stop_line(cluster: &Overview) -> String {
    let verdict = match readiness::safe_to_stop(cluster) {
        readiness::Readiness::Ready => "any one machine may stop now",
        readiness::Readiness::NotYet(_) => "no machine may stop yet: `hearth wait --safe` waits for that",
        readiness::Readiness::Never(_) => "a stop is not safe: `hearth wait --safe` says why",
    };
    paragraph("Stop      ", verdict)
}

fn servers_and_routers(
    cluster: &Overview,
    change: &Change,
    routers: Vec<&Router>,
    server_rows: usize,
) -> String {
    let servers = cluster
        .pools
        .iter()
        .flat_map(|pool| pool.servers.iter().map(move |server| (pool, server)));
    let rows = servers.map(|(pool, server)| server_row(cluster, change, pool, server));
    let headings = [
        "SERVER", "STATE", "ADDRESS", "POOL", "ZONE", ">ITEMS", ">USED", ">LIMIT", ">EVICTED", ">LATENCY",
    ];
    let servers = limited(WIDTH, headings, rows.collect(), server_rows);
    let headings = [
        "ROUTER",
        "STATE",
        "ZONE",
        ">CLIENTS",
        ">REQUESTS/S",
        ">HIT RATE",
        ">UPTIME",
    ];
    servers
        + &limited(
            WIDTH,
            headings,
            routers.into_iter().map(router_row).collect(),
            ROUTER_ROWS,
        )
}

/// Problems with the same fix share a paragraph, as do the server and the router of a machine that is down.
fn list(problems: &[Problem]) -> String {
    let mut joined = Vec::<(String, &str)>::new();
    for problem in problems {
        match joined.iter_mut().find(|(_, fix)| *fix == problem.cure) {
            Some((what, _)) => *what = format!("{what} {}", problem.what),
            None => joined.push((problem.what.clone(), &problem.cure)),
        }
    }
    let text = |(what, fix): &(String, &str)| paragraph("Problem: ", what) + &paragraph("    Fix: ", fix);
    joined.iter().map(text).collect()
}

/// The verdict, with what a reader of this line alone must not miss. It is never wrapped, so that `tail -n 1` has it all.
fn last_line(cluster: &Overview, verdict: Verdict) -> String {
    let mut caveats = Vec::new();
    let reports = cluster.reports().map(|(_, report)| report);
    let mut unkept = reports.flat_map(|report| report.unkept_promises.iter().flatten());
    let may_be_stale = unkept.any(|unkept| unkept.promise == "fresh");
    let failed_share = overview::failed_share(cluster);
    let verdict = match verdict {
        Verdict::Unwell => return String::new(),
        Verdict::Well if may_be_stale || failed_share.is_some() => "No problem was found",
        Verdict::Well if cluster.unlisted_routers > 0 => "All is well with this router and its servers",
        Verdict::Well => "All is well",
        Verdict::Unknown => {
            let routers = several(cluster.unknown_routers(), "router");
            caveats.push(format!("{routers} could not be asked"));
            "No problem was found"
        }
    };
    caveats.extend(failed_share.map(|share| format!("{} of the requests failed", percent(share))));
    if may_be_stale {
        caveats.push("reads can be stale (fresh: no)".to_owned());
    }
    if !cluster.change().is_over() {
        caveats.push("a resize has not ended".to_owned());
    }
    match pending_deletes(cluster) {
        0 => {}
        1 => caveats.push("1 delete is pending".to_owned()),
        deletes => caveats.push(format!("{} deletes are pending", count(deletes))),
    }
    match caveats.is_empty() {
        true => format!("{verdict}.\n"),
        false => format!("{verdict}, but {}.\n", caveats.join(" and ")),
    }
}

/// The lines on the change of servers.
fn running(change: &Change) -> String {
    if change.is_over() {
        return format!(
            "Change    {}\n",
            if change.doubt().is_some() {
                "unknown"
            } else {
                "none"
            }
        );
    }
    let mut bar = Bar::default();
    bar.advance(change);
    match steps(change) {
        steps if steps.is_empty() => paragraph("Change    ", &bar.line(change)),
        steps => paragraph("Change    ", &steps) + &paragraph("          ", &bar.line(change)),
    }
}

fn server_row(cluster: &Overview, change: &Change, pool: &Pool, server: &Server) -> [String; 10] {
    [
        server.name.clone(),
        server_state::state(cluster, change, pool, server).to_owned(),
        if server.address == server.name {
            ""
        } else {
            &server.address
        }
        .to_owned(),
        if cluster.pools.len() == 1 { "" } else { &pool.name }.to_owned(),
        (server
            .zone
            .clone()
            .filter(|zone| !zone.eq_ignore_ascii_case(&server.name)))
        .unwrap_or_default(),
        server.items.map(count).unwrap_or_default(),
        server.bytes.map(bytes).unwrap_or_default(),
        server.limit_bytes.map(bytes).unwrap_or_default(),
        server.evictions.map(count).unwrap_or_default(),
        server.latency_seconds.map(millis).unwrap_or_default(),
    ]
}

#[expect(clippy::cast_possible_truncation, reason = "a rate")]
fn router_row(router: &Router) -> [String; 7] {
    let report = router.report.as_ref();
    let state = match router.contact {
        Contact::Answers if report.is_some_and(|report| report.unready.is_some()) => "UNREADY",
        Contact::Answers => "up",
        Contact::Private => "unknown",
        Contact::Lost => "LOST",
        Contact::Silent => "UNREACHABLE",
    };
    let cell = |of: fn(&Report) -> Option<String>| report.and_then(of).unwrap_or_default();
    [
        router.name.clone(),
        state.to_owned(),
        // Each member is a zone of its own, unless it has another.
        cell(|report| {
            let is_own = |zone: &String| {
                report
                    .member
                    .iter()
                    .any(|member| member.name.eq_ignore_ascii_case(zone))
            };
            report.zone.clone().filter(|zone| !is_own(zone))
        }),
        cell(|report| Some(count(report.clients))),
        cell(|report| Some(count(report.requests_per_second.round() as u64))),
        cell(|report| hit_rate_at(report).map(percent)),
        cell(|report| Some(time(report.uptime_seconds))),
    ]
}

/// A table of at most `most` rows, whose second column is a state.
fn limited<const N: usize>(
    room: usize,
    headings: [&str; N],
    mut rows: Vec<[String; N]>,
    most: usize,
) -> String {
    if rows.len() <= most {
        return format!("\n{}", table_within(room, headings, &rows));
    }
    rows.sort_by_key(|row| row[1] == "up");
    let rest = rows.split_off(most - 1);
    let up = rest.iter().filter(|row| row[1] == "up").count();
    format!(
        "\n{}and {} more, {up} of them up. --json lists all.\n",
        table_within(room, headings, &rows),
        rest.len()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{Cluster as _, Overview, Verdict, notes, problems, text};

    fn healthy() -> Value {
        let server = |number| json!({"name": format!("cache{number}"), "address": format!("cache{number}.cache.default.svc.cluster.local:11211"), "zone": "eu-west-1a", "items": 12_000_000, "bytes": 1_u64 << 32, "limit_bytes": 1_u64 << 33});
        let report = json!({"hits_per_second": 900, "misses_per_second": 100, "database": {}, "change": {"phase": "steady", "cluster": {"name": "shop"}}});
        let router =
            |number| json!({"name": format!("router{number}:9311"), "contact": "answers", "report": report});
        json!({
            "pools": [{"name": "main", "copies": 1, "servers": Vec::from_iter((0..30).map(server))}],
            "routers": Vec::from_iter((0..10).map(router)),
        })
    }

    /// The number of problems, and the screen.
    fn status(cluster: Value) -> (usize, String) {
        let cluster: Overview = from_value(cluster).unwrap();
        let screen = text(&cluster, &problems(&cluster), &notes(&cluster));
        // The verdict is never wrapped, and is longer with several caveats.
        let is_verdict = |line: &str| line.starts_with("No problem was found, but");
        let fits = |line: &str| line.chars().count() <= 80 || is_verdict(line);
        assert!(screen.lines().all(fits), "{screen}");
        assert!(screen.lines().count() <= 24, "{screen}");
        (
            problems(&cluster).len(),
            Vec::from_iter(screen.split_whitespace()).join(" "),
        )
    }

    #[test]
    fn a_large_cluster_fits_on_one_screen() {
        let (problems, screen) = status(healthy());
        assert!(
            problems == 0 && screen.contains("Hit rate 90.0 %") && screen.ends_with("All is well."),
            "{screen}"
        );
    }

    #[test]
    fn the_last_line_hides_neither_stale_reads_nor_pending_deletes() {
        let mut cluster = healthy();
        cluster["pools"][0]["servers"].as_array_mut().unwrap().truncate(2);
        cluster["routers"][1]["report"]["unkept_promises"] = json!([{"promise": "fresh"}]);
        for router in [1, 2] {
            let backlog = json!({"server": "cache1", "pending": 342, "oldest_seconds": 6 * router});
            cluster["routers"][router]["report"]["invalidations"] = json!({"servers": [backlog]});
        }
        let (problems, screen) = status(cluster);
        let last = "No problem was found, but reads can be stale (fresh: no) and 684 deletes are pending.";
        assert!(problems == 0 && screen.ends_with(last), "{screen}");
        assert!(
            screen.contains("684 pending for cache1, the oldest for 12 s"),
            "{screen}"
        );
    }

    #[test]
    fn all_is_not_well_above_a_note_on_failed_requests() {
        for (seconds_ago, is_over) in [
            (json!(0), false),
            (json!(14), false),
            (Value::Null, false),
            (json!(15), true),
        ] {
            let mut cluster = healthy();
            cluster["pools"][0]["servers"].as_array_mut().unwrap().truncate(2);
            let report = &mut cluster["routers"][1]["report"];
            report["requests_per_second"] = json!(1000);
            report["errors_per_second"] = json!(686);
            report["failed_seconds_ago"] = seconds_ago;
            let (problems, screen) = status(cluster);
            assert_eq!(problems, 0, "{screen}");
            assert_eq!(screen.contains("All is well"), is_over, "{screen}");
            assert_eq!(
                screen.contains("Note: 68.6 % of the requests failed"),
                !is_over,
                "{screen}"
            );
            assert_eq!(
                screen.ends_with("but 68.6 % of the requests failed."),
                !is_over,
                "{screen}"
            );
        }
    }

    #[test]
    fn the_hit_rate_covers_only_the_time_that_all_routers_have_counted() {
        // Each router has 100 gets a second. Half of them hit until 15 s ago, and nine in ten since then.
        let gets = |seconds: u32| {
            let hits = 50 * seconds + 40 * seconds.min(15);
            json!({"seconds": seconds, "hits": hits, "misses": 100 * seconds - hits})
        };
        let running = [5, 15, 25, 35, 45, 55, 65].map(gets);
        for (third, expected) in [
            (&running[..], "Hit rate 60.0 % in the last minute"),
            (&[gets(5), gets(15), gets(20)], "Hit rate 80.0 % in the last 20 s"),
        ] {
            let mut cluster = healthy();
            cluster["routers"].as_array_mut().unwrap().truncate(3);
            for (router, gets) in [&running[..], &running, third].into_iter().enumerate() {
                cluster["routers"][router]["report"]["gets"] = json!(gets);
            }
            let (_, screen) = status(cluster);
            assert!(screen.contains(expected), "{screen}");
        }
    }

    #[test]
    fn the_hit_rate_of_the_only_router_is_that_of_the_cluster() {
        let mut cluster = healthy();
        cluster["routers"].as_array_mut().unwrap().truncate(1);
        cluster["routers"][0]["report"]["gets"] = json!([
            {"seconds": 60, "hits": 355, "misses": 645},
            {"seconds": 69, "hits": 9355, "misses": 645},
        ]);
        let (_, screen) = status(cluster);
        assert_eq!(screen.matches("35.5 %").count(), 2, "{screen}");
    }

    #[test]
    fn no_latency_is_zero() {
        let mut cluster = healthy();
        cluster["pools"][0]["servers"][0]["latency_seconds"] = json!(1e-6);
        let (_, screen) = status(cluster);
        assert!(screen.contains("<0.01 ms"), "{screen}");
    }

    #[test]
    fn a_server_that_is_much_slower_than_the_others_is_named() {
        for (seconds, is_named) in [(0.0009, false), (0.04, true)] {
            let mut cluster = healthy();
            for server in cluster["pools"][0]["servers"].as_array_mut().unwrap() {
                (server["latency_seconds"], server["evictions"]) = (json!(0.0001), json!(1200));
            }
            cluster["pools"][0]["servers"][29]["latency_seconds"] = json!(seconds);
            let (problems, screen) = status(cluster);
            assert!(problems == 0 && screen.contains("1,200 0.10 ms"), "{screen}");
            assert_eq!(screen.contains("cache29 is slow"), is_named, "{screen}");
        }
    }

    #[test]
    fn a_running_change_is_no_problem_and_has_the_progress_of_the_leader() {
        let mut cluster = healthy();
        let moving = json!({"old": [{"name": "a"}], "new": [{"name": "b"}]});
        cluster["routers"][3]["report"]["change"] =
            json!({"phase": "pull", "copied": 0.4, "left_s": 9, "pools": {"main": moving}});
        let (problems, screen) = status(cluster);
        assert!(
            problems == 0
                && screen.contains("b joins, a leaves")
                && screen.contains("40 % migrating items, 9 s left"),
            "{screen}"
        );
    }

    #[test]
    fn a_leaving_server_is_shown_and_must_answer_until_its_items_are_copied() {
        let look = |phase: &str, error: Option<&str>| {
            let mut cluster = healthy();
            cluster["pools"][0]["servers"][29] =
                json!({"name": "c", "address": "h:3", "leaves": true, "error": error});
            cluster["routers"][1]["report"]["change"]["phase"] = json!(phase);
            status(cluster)
        };
        let (problems, screen) = look("pull", None);
        assert!(problems == 0 && screen.contains("c leaving h:3"), "{screen}");
        assert!(screen.ends_with("but a resize has not ended."), "{screen}");
        let (problems, screen) = look("pull", Some("refused"));
        assert!(
            problems == 1
                && screen.contains("leaving server c is down at h:3")
                && screen.contains("confirm --cold"),
            "{screen}"
        );
        assert_eq!(look("settle", Some("refused")).0, 0);
    }

    #[test]
    fn a_server_that_may_only_be_paused_is_not_to_be_started_again() {
        for has_timed_out in [false, true] {
            let mut cluster = healthy();
            cluster["pools"][0]["servers"][0] =
                json!({"name": "a", "error": "why", "has_timed_out": has_timed_out});
            let (_, screen) = status(cluster);
            assert_eq!(screen.contains("paused"), has_timed_out, "{screen}");
            assert_eq!(screen.contains("Start it again"), !has_timed_out, "{screen}");
        }
    }

    #[test]
    fn a_list_in_another_order_is_not_said_to_have_other_servers() {
        for (edits, words) in [
            (json!({}), "in another order"),
            (json!({"remove": ["a"]}), "has other servers"),
        ] {
            let mut cluster = healthy();
            cluster["pools"][0]["servers"].as_array_mut().unwrap().truncate(2);
            let change = &mut cluster["routers"][1]["report"]["change"];
            (change["unlike_configuration"], change["unwritten"]) = (json!(["main"]), json!({"main": edits}));
            let (_, screen) = status(cluster);
            assert!(screen.contains(words), "{screen}");
        }
    }

    #[test]
    fn rates_name_the_time_that_they_cover() {
        for (uptime, period) in [(3, "in the last 3 s"), (60, "in the last minute")] {
            let mut cluster = healthy();
            for router in cluster["routers"].as_array_mut().unwrap() {
                router["report"]["uptime_seconds"] = json!(600);
            }
            cluster["routers"][1]["report"]["uptime_seconds"] = json!(uptime);
            cluster["routers"][0]["report"]["miss_reasons"] = json!({"expired": 1.0});
            let (_, screen) = status(cluster);
            assert_eq!(
                screen.contains("In the last 3 to 60 s, 100 %"),
                uptime == 3,
                "{screen}"
            );
            assert!(screen.contains(period), "{screen}");
        }
    }

    #[test]
    fn nobody_is_told_to_remove_the_only_server_of_a_pool() {
        for servers in [1, 2] {
            let mut cluster = healthy();
            cluster["pools"][0]["servers"]
                .as_array_mut()
                .unwrap()
                .truncate(servers);
            cluster["pools"][0]["servers"][0]["error"] = json!("refused");
            let (_, screen) = status(cluster);
            assert!(screen.contains("hearth replace"), "{screen}");
            assert_eq!(screen.contains("hearth remove"), servers > 1, "{screen}");
        }
    }

    #[test]
    fn all_is_not_well_while_the_database_causes_old_values_or_misses() {
        for (field, value, words) in [
            (
                "database",
                json!({"rule_problems": ["users is not published"]}),
                "users is not published",
            ),
            (
                "database",
                json!({"log": {"keys_are_misses": true}}),
                "are misses",
            ),
            ("database", json!({"log": {"behind_seconds": 11}}), "stale values"),
            ("database", Value::Null, "no invalidation rules"),
            ("miss_limit", json!(4), "refuses gets"),
        ] {
            let mut cluster = healthy();
            cluster["routers"][1]["report"][field] = value;
            let (problems, screen) = status(cluster);
            assert!(problems == 1 && screen.contains(words), "{screen}");
        }
    }

    #[test]
    fn a_router_whose_new_process_is_not_known_yet_gets_a_second_look() {
        let mut cluster = healthy();
        cluster["routers"][9] = json!({"name": "router9:9311", "contact": "silent", "is_replaced": true});
        assert!(from_value::<Overview>(cluster).unwrap().is_settling());
    }

    #[test]
    fn all_is_not_well_while_a_router_could_not_be_asked() {
        let mut cluster = healthy();
        cluster["routers"][9] = json!({"name": "far:9311", "contact": "private"});
        let overview = from_value(cluster.clone()).unwrap();
        assert_eq!(Verdict::of(&overview, &problems(&overview)), Verdict::Unknown);
        assert!(status(cluster).1.ends_with("1 router could not be asked."));
    }

    #[test]
    fn the_former_process_of_a_restarted_router_is_no_problem() {
        let mut cluster = healthy();
        cluster["routers"][9] = json!({"name": "router1:9311", "contact": "silent"});
        let (problems, screen) = status(cluster);
        assert!(
            problems == 0 && screen.contains("router1:9311 was restarted"),
            "{screen}"
        );
    }

    #[test]
    fn each_problem_is_shown_once_with_its_cure() {
        let delays =
            json!([{"why": "POST", "reason": "3 of 4 servers would go at once", "needs_force": true}]);
        for (place, field, value, expected) in [
            ("/pools/0/servers/29", "error", json!("refused"), "cache29 DOWN"),
            (
                "/pools/0/servers/29",
                "error",
                json!("refused"),
                "hearth replace cache29=HOST:PORT",
            ),
            ("/routers/9", "contact", json!("lost"), "router9:9311 LOST"),
            (
                "/routers/9",
                "contact",
                json!("silent"),
                "router9:9311 is unreachable",
            ),
            (
                "/routers/9/report",
                "config_error",
                json!("line 3"),
                "line 3. (At router9:9311.) Fix: Correct",
            ),
            (
                "/routers/9/report",
                "unused_servers",
                json!({"cache3": "down"}),
                "check the network",
            ),
            (
                "/routers/9/report",
                "database",
                json!({"log": {"behind_seconds": 61}}),
                "behind the log",
            ),
            (
                "/routers/9/report",
                "database",
                json!({"log": {"role": "connecting"}}),
                "still connecting",
            ),
            (
                "/routers/9/report",
                "routers_too_old",
                json!(["old:9311"]),
                "old:9311 runs 0.5.0 or older",
            ),
            (
                "/routers/9/report",
                "invalidations",
                json!({"write_error": "full"}),
                "--state directory",
            ),
            (
                "/routers/9/report",
                "invalidations",
                json!({"servers": [{"server": "cache3", "closed": true}]}),
                "does not read from the server cache3",
            ),
            (
                "/routers/9/report",
                "invalidations",
                json!({"servers": [{"server": "cache3", "closed": true, "stuck": true, "oldest_seconds": 99}]}),
                "POST /invalidations/discard",
            ),
            (
                "/routers/9/report",
                "invalidations",
                json!({"servers": [{"server": "cache3", "closed": true, "refusal": "it says no", "oldest_seconds": 99}]}),
                "keeps refusing their deletes: it says no",
            ),
            (
                "/routers/9/report/change/cluster",
                "trouble",
                json!("refused"),
                "coordinator: refused",
            ),
            (
                "/routers/9/report/change",
                "delays",
                delays,
                "at once. (At router9:9311.) Fix: If you want this change, run `hearth confirm`",
            ),
            (
                "/routers/0/report/change",
                "copies",
                json!({"main": {"wanted": 2, "full": 1, "filling": ["a"]}}),
                "refill of a",
            ),
            (
                "/routers/0/report/change",
                "copies",
                json!({"main": {"wanted": 2}}),
                "Fix: All servers are up",
            ),
            (
                "/routers/0/report/change",
                "uninformed",
                json!(true),
                "Fix: It has just started",
            ),
            (
                "/routers/0/report",
                "unready_code",
                json!("draining"),
                "Fix: Wait until it has ended",
            ),
            (
                "/routers/0/report/change",
                "delays",
                json!([{"why": "in other words", "code": "new_server_silent"}]),
                "Fix: Start the new server",
            ),
        ] {
            let mut cluster = healthy();
            cluster.pointer_mut(place).unwrap()[field] = value;
            let (problems, screen) = status(cluster);
            assert!(
                problems == 1 && screen.contains(expected) && !screen.contains("All is well"),
                "{screen}"
            );
        }
    }
}
