//! `hearth init`. The member that gets the request checks the machines of its `--join`, and founds the cluster.

use std::time::Duration;

use admin_api::checks::Overview;
use admin_api::member::Founded;
use host::clock;
use serde_json::json;

use crate::args::Init;
use crate::session::{Failure, Session, pause, read};
use crate::status::{self, Cluster as _};
use crate::text::{paragraph, several};

const POLL: Duration = Duration::from_millis(200);
/// How long the member may take to open its admin port. It has often just been started.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the other members may take to join. They add their servers one after another.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn init(session: &Session, args: &Init) -> Result<(), Failure> {
    await_member(session)?;
    let founded: Founded = read(&session.post("/member/init", &json!({"force": args.force}))?)?;
    session.draw("The cluster is founded. Waiting for its machines");
    let until = clock::now() + JOIN_TIMEOUT;
    let result = json!(founded);
    loop {
        let cluster: Overview = read(&session.get("/cluster/checks")?)?;
        let is_listed = |name: &String| {
            cluster
                .pools
                .iter()
                .flat_map(|pool| &pool.servers)
                .any(|server| server.name == *name)
        };
        let problems = status::problems(&cluster);
        if founded.servers.iter().all(is_listed) && cluster.change().is_over() && problems.is_empty() {
            let machines = several(founded.servers.len(), "machine");
            let names = founded.servers.join(", ");
            session.result(
                &result,
                &paragraph("", &format!("The cluster serves, with {machines}: {names}.")),
            );
            return Ok(());
        }
        if until <= clock::now() {
            let problems = String::from_iter(
                problems
                    .iter()
                    .map(|problem| format!("{} {} ", problem.what, problem.cure)),
            );
            let why = format!(
                "the cluster is founded, but is not complete yet. {problems}Run `hearth status` on each machine that is missing"
            );
            return Err(Failure::Incomplete {
                why,
                result: Box::new(result),
            });
        }
        pause(POLL);
    }
}

fn await_member(session: &Session) -> Result<(), Failure> {
    let until = clock::now() + START_TIMEOUT;
    let address = &session.address;
    loop {
        match session.get("/member") {
            Err(Failure::Unavailable(_)) if clock::now() < until => pause(POLL),
            Err(Failure::Unavailable(why)) => {
                return Err(Failure::Unavailable(format!(
                    "start `hearth serve --join …` first, because {why}"
                )));
            }
            Err(Failure::Failed(_)) => {
                return Err(Failure::Input(format!(
                    "the router at {address} is no part of `hearth serve`, so it needs no `hearth init`"
                )));
            }
            other => return other.map(drop),
        }
    }
}
