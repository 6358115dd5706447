//! What `hearth status` says of the machines that run `hearth serve`.

use admin_api::change::{Change, Trouble};
use admin_api::checks::{Contact, Overview, Pool, Router, Server};
use admin_api::member::{self, Member, Stage};

use super::overview::{Cluster as _, has_just_started};
use super::problem::{Problem, problem};
use crate::text::several;

/// The members that have answered.
pub(crate) fn members(cluster: &Overview) -> impl Iterator<Item = &Member> {
    cluster.reports().filter_map(|(_, report)| report.member.as_ref())
}

/// The member of a cluster that was the last to start, if it has just done so.
pub(super) fn returning(cluster: &Overview) -> Option<&Member> {
    let reports = cluster.reports().map(|(_, report)| report);
    let youngest = reports.min_by_key(|report| report.uptime_seconds)?;
    let member = youngest.member.as_ref()?;
    (has_just_started(youngest) && member.stage == Stage::Joined).then_some(member)
}

/// The member that was asked.
pub(super) fn own(cluster: &Overview) -> Option<&Member> {
    cluster.routers.first()?.report.as_ref()?.member.as_ref()
}

/// Whether the member that was asked has no cluster. All else that its router reports follows from that.
pub(super) fn is_waiting(cluster: &Overview) -> bool {
    own(cluster).is_some_and(|own| own.stage == Stage::Waiting)
}

/// The member that runs `server`, if it has answered.
pub(crate) fn member_of<'c>(cluster: &'c Overview, server: &Server) -> Option<&'c Member> {
    members(cluster).find(|member| {
        member
            .server
            .as_ref()
            .is_some_and(|own| own.address == server.address)
    })
}

/// The name of a router's machine.
fn machine(router: &Router) -> &str {
    router
        .name
        .rsplit_once(':')
        .map_or(&router.name, |(name, _)| name)
}

/// Whether a router that has not answered runs beside `server`. The zone has the present name of a renamed machine.
pub(crate) fn share_machine(router: &Router, server: &Server) -> bool {
    let name = machine(router);
    server.name == name
        || server
            .zone
            .as_ref()
            .is_some_and(|zone| zone.eq_ignore_ascii_case(name))
}

/// The problems that the members report, and those between them.
pub(super) fn problems(cluster: &Overview) -> Vec<Problem> {
    let own = members(cluster).flat_map(|member| member.problems.iter().cloned());
    let mut found = Vec::new();
    for reported in own.chain(member::Problem::of_copies(members(cluster))) {
        let problem = problem(reported.code.name(), &reported.what, &reported.cure);
        if !found.contains(&problem) {
            found.push(problem);
        }
    }
    if found.is_empty() && is_waiting(cluster) {
        let cure = "It is asking the machines of --join. Run this command again.";
        found.push(problem(
            member::Code::NoCluster.name(),
            "this machine has no cluster yet",
            cure,
        ));
    }
    found
}

fn port(address: &str) -> &str {
    address.rsplit(':').next().unwrap_or_default()
}

/// The servers of the machines that are down: neither they nor their routers answer.
fn down(cluster: &Overview) -> impl Iterator<Item = &Server> {
    let servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
    servers.filter(|server| {
        own(cluster).is_some()
            && server.error.is_some()
            && !server.leaves
            && member_of(cluster, server).is_none()
    })
}

pub(super) fn is_one_down(cluster: &Overview) -> bool {
    down(cluster).next().is_some()
}

/// Whether the problem of its machine covers a router that does not answer.
pub(super) fn is_down(cluster: &Overview, router: &Router) -> bool {
    router.report.is_none() && down(cluster).any(|server| share_machine(router, server))
}

/// Whether no member has a coordinator. Nothing is refilled then, and the counts of replicas are outdated.
pub(super) fn lacks_coordinator(cluster: &Overview) -> bool {
    let mut known = cluster
        .reports()
        .map(|(_, report)| report.change.cluster.as_ref());
    own(cluster).is_some()
        && known.all(|role| role.is_some_and(|role| role.trouble_code == Some(Trouble::Coordinator)))
}

fn has_role(cluster: &Overview, server: &Server) -> bool {
    let coordinator =
        super::overview::coordinator(cluster).and_then(|coordinator| coordinator.address.as_deref());
    let host = |address: &str| address.rsplit_once(':').map(|(host, _)| host.to_owned());
    coordinator.is_some_and(|admin| host(admin) == host(&server.address))
}

/// Whether the problem of its machine covers the coordinator.
pub(super) fn is_coordinator_down(cluster: &Overview) -> bool {
    down(cluster).any(|server| has_role(cluster, server))
}

/// What it means that the machine of `server` is down, as a further sentence of that problem.
pub(super) fn consequences(cluster: &Overview, server: &Server) -> Option<String> {
    down(cluster).find(|other| other.address == server.address)?;
    let keys = match cluster
        .pools
        .iter()
        .any(|pool| pool.copies > down(cluster).count())
    {
        true => "Its keys lack a replica",
        false => "Keys that have no other replica cannot be read or stored",
    };
    let role = match has_role(cluster, server) {
        true => {
            " It is the coordinator, so nothing is refilled or resized until another machine has that role."
        }
        false => "",
    };
    Some(format!(" {keys}, and its application has no cache.{role}"))
}

/// The fix for the machine of `server`, which is down. Nothing can be removed without a coordinator.
fn cure_of_machine(cluster: &Overview, server: &Server) -> String {
    let servers = cluster.pools.iter().map(|pool| pool.servers.len()).sum::<usize>();
    let first = match has_role(cluster, server) {
        true if members(cluster).any(|member| member.has_earlier_release) => {
            "run `hearth promote` on another machine, because none takes over while a member runs 0.5.0 or older. Then run"
        }
        true if 2 * down(cluster).count() < servers => {
            "wait until the others have elected a coordinator, which takes a few seconds, or run `hearth promote` on one. Then run"
        }
        false if !lacks_coordinator(cluster) => "run",
        _ => "run `hearth promote` on a running machine, and then",
    };
    // The removal of one machine would wait for the others that are down.
    let others = down(cluster).filter(|other| other.name != server.name);
    let others = String::from_iter(others.map(|other| format!(" {}", other.name)));
    format!(
        "Start the machine {name}, which takes its place again by itself, and restart no other one meanwhile. If it is gone for good, {first} `hearth remove {name}{others}`.",
        name = server.name
    )
}

/// The fix for a member's server that stays in the pool and does not answer.
pub(super) fn cure_of_server(cluster: &Overview, server: &Server) -> Option<String> {
    let own = own(cluster)?;
    Some(match member_of(cluster, server) {
        Some(member) => format!(
            "The machine {} runs, so open TCP port {} from {} to it. Give all machines the same options for authentication and TLS.",
            member.name,
            port(&server.address),
            own.name
        ),
        None => cure_of_machine(cluster, server),
    })
}

/// The fix for a member's router that does not answer, if it has a server in the pool.
pub(super) fn cure_of_router(cluster: &Overview, router: &Router) -> Option<String> {
    let own = own(cluster)?;
    let mut servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
    servers.find(|server| share_machine(router, server) && server.error.is_none())?;
    Some(match router.contact {
        Contact::Lost => format!(
            "Its server answers, so the machine runs. Open TCP port {} between all machines, and run `hearth status` there.",
            port(&own.admin)
        ),
        _ => format!(
            "Its server answers, so the machine runs. Open TCP port {} from {} to it.",
            port(&router.name),
            own.name
        ),
    })
}

/// How many replicas a pool can have, if it has fewer machines than its members ask for.
pub(super) fn replicas_possible(cluster: &Overview, change: &Change, pool: &Pool) -> Option<usize> {
    let own = own(cluster)?;
    let wanted = change.copies.get(&pool.name).map(|replicas| replicas.wanted);
    let wanted = wanted.or((own.stage == Stage::Alone).then_some(own.copies))?;
    let servers = pool.servers.iter().filter(|server| !server.leaves).count();
    (servers < wanted).then_some(servers)
}

pub(super) fn notes(cluster: &Overview) -> Vec<String> {
    let change = cluster.change();
    let few = cluster
        .pools
        .iter()
        .filter_map(|pool| replicas_possible(cluster, &change, pool));
    let mut notes = Vec::from_iter(few.map(|servers| {
        match servers {
            1 => "The cluster has one machine, so its keys have no second replica, and are lost with it."
                .to_owned(),
            _ => format!(
                "The cluster has {}, so each key has only that many replicas until more join.",
                several(servers, "machine")
            ),
        }
    }));
    for member in members(cluster).filter(|member| member.problems.is_empty()) {
        let servers = || cluster.pools.iter().flat_map(|pool| &pool.servers);
        if (member.server.as_ref()).is_some_and(|own| servers().all(|server| server.address != own.address)) {
            let name = &member.name;
            notes.push(format!(
                "The server of {name} is not in the pool, so you may switch that machine off. `hearth add {name}` adds it again."
            ));
        }
    }
    notes
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use crate::status::{notes, problems, text};

    /// A healthy cluster of members with two replicas.
    fn cluster(machines: usize) -> Value {
        let server = |number| json!({"name": format!("web{number}"), "address": format!("10.0.0.{number}:11212"), "zone": format!("web{number}")});
        let router = |number| {
            let member = json!({"name": format!("web{number}"), "admin": format!("10.0.0.{number}:9311"), "stage": "joined", "copies": 2, "server": server(number)});
            let change = json!({"phase": "steady", "cluster": {}, "copies": {"main": {"wanted": 2, "full": machines.min(2)}}});
            let report = json!({"zone": format!("web{number}"), "member": member, "change": change});
            json!({"name": format!("web{number}:9311"), "contact": "answers", "report": report})
        };
        json!({
            "pools": [{"name": "main", "copies": 2, "servers": Vec::from_iter((1..=machines).map(server))}],
            "routers": Vec::from_iter((1..=machines).map(router)),
        })
    }

    #[test]
    fn a_running_coordinator_is_neither_restarted_nor_replaced() {
        let role = |number, term| json!({"name": format!("web{number}:9311"), "address": format!("10.0.0.{number}:9311"), "term": term});
        // The coordinator web2 has died, and web1 reaches no coordinator. In the first two rows, web3 was promoted, and
        // web1 has learnt that only in the second. In the last row, no router was promoted.
        for (of_web1, of_web3, is_running) in [
            (role(2, 1), role(3, 2), true),
            (role(3, 2), role(3, 2), true),
            (role(2, 1), role(2, 1), false),
        ] {
            let mut cluster = cluster(3);
            cluster["pools"][0]["servers"][1]["error"] = json!("timed out");
            cluster["routers"][1] = json!({"name": "web2:9311", "contact": "lost"});
            cluster["routers"][0]["report"]["change"]["cluster"] = json!({
                "trouble": "timed out", "trouble_code": "coordinator",
                "coordinating_router": of_web1["address"], "coordinator": of_web1,
            });
            cluster["routers"][2]["report"]["change"]["cluster"] = json!({
                "coordinating_router": (!is_running).then_some("10.0.0.2:9311"), "coordinator": of_web3,
            });
            let found = problems(&from_value(cluster).unwrap());
            let advises = |words| found.iter().any(|problem| problem.cure.contains(words));
            assert_eq!(
                (advises("web3:9311 is running"), advises("hearth promote")),
                (is_running, !is_running),
                "{found:?}"
            );
        }
    }

    #[test]
    fn during_an_election_no_running_member_is_to_be_started() {
        let mut cluster = cluster(3);
        for place in 0..3 {
            cluster["routers"][place]["report"]["change"]["cluster"] = json!({
                "trouble": "timed out", "trouble_code": "coordinator", "has_voters": true,
                "coordinating_router": "10.0.0.1:9311", "coordinator": {"address": "10.0.0.1:9311"},
            });
        }
        let found = problems(&from_value(cluster).unwrap());
        let advises = |words| found.iter().any(|problem| problem.cure.contains(words));
        assert!(advises("to elect") && !advises("Start it again"), "{found:?}");
    }

    #[test]
    fn no_takeover_is_promised_while_a_member_runs_an_earlier_release() {
        for has_earlier_release in [false, true] {
            let mut cluster = cluster(3);
            cluster["pools"][0]["servers"][1]["error"] = json!("timed out");
            cluster["routers"][1] = json!({"name": "web2:9311", "contact": "lost"});
            for place in [0, 2] {
                cluster["routers"][place]["report"]["change"]["cluster"] =
                    json!({"coordinator": {"address": "10.0.0.2:9311"}});
            }
            cluster["routers"][2]["report"]["member"]["has_earlier_release"] = json!(has_earlier_release);
            let found = problems(&from_value(cluster).unwrap());
            let advises = |words| found.iter().any(|problem| problem.cure.contains(words));
            assert!(advises("hearth promote"), "{found:?}");
            assert_eq!(advises("wait until"), !has_earlier_release, "{found:?}");
        }
    }

    #[test]
    fn a_machine_that_is_down_gets_one_fix_and_keeps_its_row() {
        let mut cluster = cluster(3);
        cluster["pools"][0]["servers"][1]["error"] = json!("timed out");
        cluster["routers"][1] = json!({"name": "web2:9311", "contact": "lost"});
        // The router that was asked comes first in its answer.
        cluster["routers"].as_array_mut().unwrap().rotate_right(1);
        let cluster = from_value(cluster).unwrap();
        let screen = text(&cluster, &problems(&cluster), &notes(&cluster));
        let rows = screen.lines().filter(|line| line.starts_with("web"));
        let rows = rows.map(|row| Vec::from_iter(row.split_whitespace().take(3)).join(" "));
        assert!(
            rows.eq(["web1 up yes", "web2 DOWN no", "web3 up yes"]),
            "{screen}"
        );
        let screen = Vec::from_iter(screen.split_whitespace()).join(" ");
        for words in [
            "Problem:",
            "server web2 is down",
            "Its keys lack a replica",
            "Fix:",
        ] {
            assert_eq!(screen.matches(words).count(), 1, "{words}: {screen}");
        }
    }

    #[test]
    fn a_machine_has_one_row_with_its_clients_and_its_server_and_items_count_once() {
        let mut cluster = cluster(3);
        for (place, hits) in [900, 970, 500].into_iter().enumerate() {
            let report = &mut cluster["routers"][place]["report"];
            (report["hits_per_second"], report["misses_per_second"]) = (json!(hits), json!(1000 - hits));
            report["requests_per_second"] = json!(12_000);
            report["change"]["cluster"] = json!({"name": "default", "coordinator": {"name": "web3:9311"}});
            let figures = json!({"items": 8_000_000, "bytes": 3_u64 << 30, "limit_bytes": 4_u64 << 30, "evictions": 0, "latency_seconds": 0.0002});
            let server = cluster["pools"][0]["servers"][place].as_object_mut().unwrap();
            server.extend(figures.as_object().unwrap().clone());
        }
        let screen = |cluster: &Value| {
            let cluster = from_value(cluster.clone()).unwrap();
            let screen = text(&cluster, &problems(&cluster), &notes(&cluster));
            assert!(screen.lines().all(|line| line.chars().count() <= 80), "{screen}");
            Vec::from_iter(screen.split_whitespace()).join(" ")
        };
        let healthy = screen(&cluster);
        for words in [
            "3 machines, coordinator on web3",
            "web3 up coordinator yes 50.0 % 12,000 8.0 M 75 % 0 0.20 ms",
            "75.0 % full: about 12,000,000 items in 4.5 GiB",
            "any one machine may stop now",
        ] {
            assert!(healthy.contains(words), "{words}: {healthy}");
        }
        // A machine that has stopped in good order is no longer among the routers.
        cluster["routers"].as_array_mut().unwrap().remove(1);
        cluster["pools"][0]["servers"][1] =
            json!({"name": "web2", "address": "10.0.0.2:11212", "error": "refused"});
        let stopped = screen(&cluster);
        for words in [
            "web2 DOWN no",
            "about 12,000,000 items",
            "no machine may stop yet",
        ] {
            assert!(stopped.contains(words), "{words}: {stopped}");
        }
        cluster["routers"][0]["report"]["unready_code"] = json!("in_minority");
        assert!(screen(&cluster).contains("web2 UNREACHABLE no"));
    }

    #[test]
    fn status_speaks_of_machines() {
        const SERVER: &str = "/pools/0/servers/1";
        const ROUTER: &str = "/routers/1";
        const MEMBER: &str = "/routers/0/report/member";
        let down = (SERVER, json!({"error": "timed out"}));
        let silent = |contact| (ROUTER, json!({"contact": contact, "report": null}));
        let coordinates = |place| (place, json!({"coordinator": {"address": "10.0.0.2:9311"}}));
        let advice = json!([{"code": "no_cluster", "what": "none", "cure": "Run `hearth init`."}]);
        for (machines, edits, count, words) in [
            (3, vec![], 0, "LATENCY"),
            (1, vec![], 0, "Note: The cluster has one machine"),
            (
                3,
                vec![down.clone()],
                1,
                "web2 runs, so open TCP port 11212 from web1",
            ),
            (3, vec![silent("silent")], 1, "Open TCP port 9311 from web1"),
            (3, vec![silent("lost")], 1, "Open TCP port 9311 between all"),
            (
                3,
                vec![down.clone(), silent("lost")],
                1,
                "run `hearth remove web2`",
            ),
            (
                3,
                vec![
                    down,
                    silent("lost"),
                    coordinates("/routers/0/report/change/cluster"),
                    coordinates("/routers/2/report/change/cluster"),
                ],
                1,
                "or run `hearth promote` on one. Then run `hearth remove web2`",
            ),
            (3, vec![(MEMBER, json!({"copies": 3}))], 1, "web1 has --copies 3"),
            (
                3,
                vec![(SERVER, json!({"address": "elsewhere:1"}))],
                0,
                "`hearth add web2`",
            ),
            (
                1,
                vec![(MEMBER, json!({"stage": "waiting", "problems": advice}))],
                1,
                "Cluster none yet",
            ),
            (
                1,
                vec![(MEMBER, json!({"stage": "waiting"}))],
                1,
                "no cluster yet",
            ),
        ] {
            let mut cluster = cluster(machines);
            cluster["pools"][0]["servers"][0]["latency_seconds"] = json!(0.001);
            for (place, fields) in edits {
                let edited = cluster.pointer_mut(place).and_then(Value::as_object_mut).unwrap();
                edited.extend(fields.as_object().unwrap().clone());
            }
            let cluster = from_value(cluster).unwrap();
            let found = problems(&cluster);
            let screen =
                Vec::from_iter(text(&cluster, &found, &notes(&cluster)).split_whitespace()).join(" ");
            assert!(
                found.len() == count && screen.contains(words),
                "{words}: {screen}"
            );
            assert!(
                !screen.contains("--lost-router") && !screen.contains("ZONE"),
                "{screen}"
            );
        }
    }
}
