//! The screen of `hearth status`.

mod overview;
mod problems;

use std::collections::BTreeSet;

pub(crate) use overview::Overview;
use overview::{Pool, Router, Server, hit_rate};
pub(crate) use problems::{Problem, notes, problems};

use crate::answers::{self, Change};
use crate::progress::bar;
use crate::text::{bytes, count, paragraph, percent, several, table, time};

/// Longer tables show only this many rows, first those that are not in order. `--json` has all.
const SERVER_ROWS: usize = 8;
const ROUTER_ROWS: usize = 4;
/// The table of servers gets shorter, down to this many rows, if problems need the room on the screen.
const SERVER_ROWS_MIN: usize = 4;
const SCREEN_LINES: usize = 24;

pub(crate) fn text(cluster: &Overview, problems: &[Problem], notes: &BTreeSet<String>) -> String {
    let screen = |server_rows| screen(cluster, problems, notes, server_rows);
    let mut screens = (SERVER_ROWS_MIN..=SERVER_ROWS).rev().map(screen);
    let fitting = screens.find(|screen| screen.lines().count() <= SCREEN_LINES);
    fitting.unwrap_or_else(|| screen(SERVER_ROWS))
}

fn screen(cluster: &Overview, problems: &[Problem], notes: &BTreeSet<String>, server_rows: usize) -> String {
    let change = cluster.change();
    let routers = several(cluster.routers.len(), "router");
    let mut out = match &change.cluster {
        Some(known) => paragraph("Cluster   ", &format!("{}, {routers}", known.name)),
        None => paragraph("Cluster   ", "one router without a coordinator"),
    };
    let rate = cluster.hit_rate().map_or_else(|| "no gets".to_owned(), percent);
    out += &format!("Hit rate  {rate} in the last minute\n");
    for pool in &cluster.pools {
        let copies = match change.copies.get(&pool.name) {
            Some(copies) => format!("{} of {} copies are full", copies.full, copies.wanted),
            None if pool.copies > 1 => format!("{} copies", pool.copies),
            None => "1 copy of each key".to_owned(),
        };
        let servers = several(pool.servers.len(), "server");
        out += &paragraph("Pool      ", &format!("{}: {servers}, {copies}", pool.name));
    }
    out += &running(&change);
    let servers = cluster
        .pools
        .iter()
        .flat_map(|pool| pool.servers.iter().map(move |server| (pool, server)));
    let rows = servers.map(|(pool, server)| server_row(cluster, &change, pool, server));
    let headings = [
        "SERVER", "STATE", "ADDRESS", "POOL", "ZONE", ">ITEMS", ">USED", ">LIMIT",
    ];
    out += &limited(headings, rows.collect(), server_rows);
    let headings = [
        "ROUTER",
        "STATE",
        "ZONE",
        ">CLIENTS",
        ">REQUESTS/S",
        ">HIT RATE",
        ">UPTIME",
    ];
    out += &limited(
        headings,
        cluster.routers.iter().map(router_row).collect(),
        ROUTER_ROWS,
    );
    out += "\n";
    out.extend(notes.iter().map(|note| paragraph("Note: ", note)));
    for problem in problems {
        out += &(paragraph("Problem: ", &problem.what) + &paragraph("   Cure: ", &problem.cure));
    }
    out + if problems.is_empty() { "All is well.\n" } else { "" }
}

/// The lines on the change of servers.
fn running(change: &Change) -> String {
    if change.is_over() {
        return "Change    none\n".to_owned();
    }
    let mut steps = Vec::new();
    for moving in change.pools.values() {
        let has = |list: &[answers::Server], server: &answers::Server| {
            list.iter().any(|one| one.name == server.name)
        };
        for server in moving.new.iter().filter(|server| !moving.old.contains(server)) {
            steps.push(format!(
                "{} {}",
                server.name,
                if has(&moving.old, server) {
                    "is replaced"
                } else {
                    "joins"
                }
            ));
        }
        let leaving = moving.old.iter().filter(|server| !has(&moving.new, server));
        steps.extend(leaving.map(|server| format!("{} leaves", server.name)));
    }
    match steps.is_empty() {
        true => paragraph("Change    ", &bar(change)),
        false => paragraph("Change    ", &steps.join(", ")) + &paragraph("          ", &bar(change)),
    }
}

fn server_row(cluster: &Overview, change: &Change, pool: &Pool, server: &Server) -> [String; 8] {
    let unused = cluster
        .reports()
        .find_map(|(_, report)| report.unused_servers.get(&server.name));
    let is_filling = change
        .copies
        .get(&pool.name)
        .is_some_and(|copies| copies.filling.contains(&server.name));
    let state = match unused {
        _ if server.error.is_some() => "DOWN",
        Some(why) if why == "down" => "unused",
        Some(why) => why,
        None if is_filling => "filling",
        None => "up",
    };
    [
        server.name.clone(),
        state.to_owned(),
        if server.address == server.name {
            ""
        } else {
            &server.address
        }
        .to_owned(),
        if cluster.pools.len() == 1 { "" } else { &pool.name }.to_owned(),
        server.zone.clone().unwrap_or_default(),
        server.items.map(count).unwrap_or_default(),
        server.bytes.map(bytes).unwrap_or_default(),
        server.limit_bytes.map(bytes).unwrap_or_default(),
    ]
}

#[expect(clippy::cast_possible_truncation, reason = "a rate")]
fn router_row(router: &Router) -> [String; 7] {
    let report = router.report.as_ref();
    let state = match router.contact.as_str() {
        "answers" if report.is_some_and(|report| report.unready.is_some()) => "UNREADY",
        "answers" => "up",
        "private" => "unknown",
        "lost" => "LOST",
        _ => "SILENT",
    };
    let cell = |of: fn(&overview::Report) -> Option<String>| report.and_then(of).unwrap_or_default();
    [
        router.name.clone(),
        state.to_owned(),
        cell(|report| report.zone.clone()),
        cell(|report| Some(count(report.clients))),
        cell(|report| Some(count(report.requests_per_second.round() as u64))),
        cell(|report| hit_rate([report].into_iter()).map(percent)),
        cell(|report| Some(time(report.uptime_seconds))),
    ]
}

/// A table of at most `most` rows, whose second column is a state.
fn limited<const N: usize>(headings: [&str; N], mut rows: Vec<[String; N]>, most: usize) -> String {
    if rows.len() <= most {
        return format!("\n{}", table(headings, &rows));
    }
    rows.sort_by_key(|row| row[1] == "up");
    let rest = rows.split_off(most - 1);
    let up = rest.iter().filter(|row| row[1] == "up").count();
    format!(
        "\n{}and {} more, {up} of them up. --json lists all.\n",
        table(headings, &rows),
        rest.len()
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::{Overview, notes, problems, text};

    fn healthy() -> Value {
        let server = |number| json!({"name": format!("cache{number}"), "address": format!("cache{number}.cache.default.svc.cluster.local:11211"), "zone": "eu-west-1a", "items": 12_000_000, "bytes": 1_u64 << 32, "limit_bytes": 1_u64 << 33});
        let report = json!({"hits_per_second": 900, "misses_per_second": 100, "change": {"phase": "steady", "cluster": {"name": "shop"}}});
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
        assert!(screen.lines().all(|line| line.chars().count() <= 80), "{screen}");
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
    fn a_running_change_is_no_problem_and_has_the_progress_of_the_leader() {
        let mut cluster = healthy();
        let moving = json!({"old": [{"name": "a"}], "new": [{"name": "b"}]});
        cluster["routers"][3]["report"]["change"] =
            json!({"phase": "pull", "copied": 0.4, "left_s": 9, "pools": {"main": moving}});
        let (problems, screen) = status(cluster);
        assert!(
            problems == 0
                && screen.contains("b joins, a leaves")
                && screen.contains("40 % copying items, 9 s left"),
            "{screen}"
        );
    }

    #[test]
    fn each_problem_is_shown_once_with_its_cure() {
        let delays =
            json!([{"why": "3 of 4 servers would go at once: if that is meant, POST", "needs_force": true}]);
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
                "router9:9311 does not answer",
            ),
            (
                "/routers/9/report",
                "config_error",
                json!("line 3"),
                "line 3. (At router9:9311.) Cure: Correct",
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
                "invalidations",
                json!({"write_error": "full"}),
                "--state folder",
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
                "at once. (At router9:9311.) Cure: If you want this change, run `hearth confirm`",
            ),
            (
                "/routers/0/report/change",
                "copies",
                json!({"main": {"wanted": 2, "full": 1, "filling": ["a"]}}),
                "refill of a",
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
