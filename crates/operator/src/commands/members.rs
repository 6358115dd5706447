//! What `hearth add`, `replace` and `remove` do for the machines that run `hearth serve`.

use admin_api::checks::{Contact, Overview, Server};
use admin_api::member::Member;
use admin_api::preview::Preview;
use serde_json::json;

use crate::preview;
use crate::session::{Failure, Session, read};
use crate::status::members::{member_of, members, share_machine};
use crate::status::{Cluster as _, way_to_coordinator};
use crate::text::paragraph;

/// The cluster, if the router is a part of `hearth serve`.
pub(super) struct Members(Option<Overview>);

fn listed(cluster: &Overview) -> impl Iterator<Item = &Server> {
    cluster.pools.iter().flat_map(|pool| &pool.servers)
}

impl Members {
    pub(super) fn of(session: &Session) -> Result<Self, Failure> {
        let cluster: Overview = match session.get("/member") {
            Ok(_) => read(&session.get("/cluster/checks")?)?,
            Err(failure @ Failure::Unavailable(_)) => return Err(failure),
            Err(_no_member) => return Ok(Self(None)),
        };
        let own = cluster.routers.first().and_then(|router| router.report.as_ref());
        match own.and_then(|own| way_to_coordinator(&cluster, own)) {
            Some(way) => Err(Failure::Failed(format!(
                "nothing was changed, because the coordinator is unreachable. {way}"
            ))),
            None => Ok(Self(Some(cluster))),
        }
    }

    /// Puts a member's server in the place of each bare name. Of two namesakes, it is the one that the pool lacks.
    pub(super) fn with_addresses(&self, words: &[String]) -> Result<Vec<String>, Failure> {
        let entry = |name: &String| {
            let cluster = match &self.0 {
                Some(cluster) if !name.contains([':', '=', '/']) => cluster,
                _ => return Ok(name.clone()),
            };
            let is_listed = |address: &str| listed(cluster).any(|server| server.address == address);
            let servers = members(cluster).filter_map(|member| {
                (member.server.clone()).filter(|server| member.name == *name || server.name == *name)
            });
            let mut server = servers.min_by_key(|own| is_listed(&own.address)).ok_or_else(|| {
                Failure::Input(format!(
                    "no machine called {name} runs `hearth serve` with a server in this cluster: start it there, or write NAME=HOST:PORT"
                ))
            })?;
            if !is_listed(&server.address) {
                server.name.clone_from(name);
            }
            Ok(server.entry())
        };
        words.iter().map(entry).collect()
    }

    /// The names of the servers that an operator means, who may give the present name of a renamed machine.
    pub(super) fn server_names(&self, names: &[String]) -> Vec<String> {
        let renamed = |name: &String| {
            let cluster =
                (self.0.as_ref()).filter(|cluster| listed(cluster).all(|server| server.name != *name))?;
            listed(cluster)
                .find(|server| member_of(cluster, server).is_some_and(|member| member.name == *name))
        };
        (names
            .iter()
            .map(|name| renamed(name).map_or(name, |server| &server.name).clone()))
        .collect()
    }

    /// What the operator must know about a machine that has left.
    pub(super) fn token_note(&self) -> Option<String> {
        let note = "a retired machine still has the token. Stop it, and then erase the token there, or rotate it with `hearth token --new`";
        self.0.as_ref().map(|_| note.to_owned())
    }

    pub(super) fn retirement(&self, preview: &Preview) -> Retirement {
        let Some(cluster) = &self.0 else {
            return Retirement::default();
        };
        let leaves = |server: &&Server| {
            server.leaves || preview::leaving(preview).any(|old| old.address == server.address)
        };
        let (leaving, staying): (Vec<_>, Vec<_>) = listed(cluster).partition(leaves);
        let lost = cluster.routers.iter().filter(|router| {
            router.contact != Contact::Answers
                && leaving
                    .iter()
                    .any(|server| server.error.is_some() && share_machine(router, server))
        });
        let coordinator = cluster
            .change()
            .cluster
            .and_then(|role| role.coordinator?.address);
        let is_coordinator = |member: &Member| Some(&member.admin) == coordinator.as_ref();
        let role_leaves = leaving
            .iter()
            .any(|server| member_of(cluster, server).is_some_and(is_coordinator));
        let mut candidates = staying
            .iter()
            .filter(|server| role_leaves && server.error.is_none());
        Retirement {
            successor: candidates.find_map(|server| member_of(cluster, server)).cloned(),
            lost_routers: lost.map(|router| router.name.clone()).collect(),
        }
    }
}

/// What must happen before the servers of members can leave.
#[derive(Debug, Default)]
pub(super) struct Retirement {
    /// The member that becomes the coordinator, because the present one leaves.
    pub successor: Option<Member>,
    /// The routers of those machines that are down. The resize would wait for them.
    lost_routers: Vec<String>,
}

impl Retirement {
    /// What the operator must know before the question.
    pub(super) fn facts(&self) -> String {
        let role = (self.successor.iter())
            .map(|successor| format!("The coordinator's role moves to {}.", successor.name));
        let routers = self.lost_routers.iter().map(|name| {
            format!(
                "The router {name} is down, and is removed too. Another one takes over its pending deletes."
            )
        });
        role.chain(routers).map(|fact| paragraph("", &fact)).collect()
    }

    pub(super) fn begin(&self, session: &Session) -> Result<(), Failure> {
        for router in &self.lost_routers {
            match session.post("/routers/remove", &json!({"router": router})) {
                // It has expired or returned meanwhile. If the resize waits for it, that says so.
                Err(Failure::Input(why)) => session.remark(&paragraph("Note: ", &why)),
                other => drop(other?),
            }
        }
        if let Some(successor) = &self.successor {
            session
                .at(&successor.admin)
                .post("/coordinator/promote", &json!({}))?;
        }
        Ok(())
    }
}
