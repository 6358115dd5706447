//! Members of a Galera cluster. A member that is cut off still answers, and its log looks like that of an idle database.

use std::io;

use super::connection::Connection;
use super::queries::Queries;

const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('wsrep_on', 'wsrep_provider')";
const STATUS: &str = "SHOW GLOBAL STATUS WHERE variable_name IN ('wsrep_cluster_status', 'wsrep_ready', \
    'wsrep_local_state', 'wsrep_local_recv_queue', 'wsrep_cluster_size', 'wsrep_gcomm_uuid')";
/// The `wsrep_local_state` of a member for which the cluster waits if it falls behind.
const SYNCED: &str = "4";

const CUT_OFF: &str =
    "the server is a Galera member that is not part of the working cluster: list all members in the URL";

type Rows = Vec<Vec<Option<String>>>;

fn value<'r>(rows: &'r Rows, name: &str) -> Option<&'r str> {
    rows.iter().find_map(|row| match &row[..] {
        [Some(found), value] if found.eq_ignore_ascii_case(name) => value.as_deref(),
        _ => None,
    })
}

/// Whether these variables are those of a member. MariaDB has the variables and the status in any case.
fn is_member(variables: &Rows) -> bool {
    let has_provider =
        value(variables, "wsrep_provider").is_some_and(|provider| !matches!(provider, "" | "none"));
    has_provider && value(variables, "wsrep_on") != Some("OFF")
}

/// Fails if the server is a member that gets no changes from the others.
pub(super) async fn expect_working(connection: &mut Connection) -> io::Result<()> {
    match is_member(&connection.query(VARIABLES).await?) && !Member(connection.query(STATUS).await?).works() {
        true => Err(io::Error::other(CUT_OFF)),
        false => Ok(()),
    }
}

/// The status of a member at one moment.
pub(super) struct Member(Rows);

impl Member {
    /// Returns `None` for a server without Galera.
    pub(super) async fn find(queries: &Queries) -> io::Result<Option<Self>> {
        match is_member(&queries.rows(VARIABLES).await?) {
            true => Self::read(queries).await.map(Some),
            false => Ok(None),
        }
    }

    pub(super) async fn read(queries: &Queries) -> io::Result<Self> {
        queries.rows(STATUS).await.map(Self)
    }

    fn get(&self, name: &str) -> &str {
        value(&self.0, name).unwrap_or_default()
    }

    /// Differs between members, which often share their `server_id`, and between the runs of one member.
    pub(super) fn run(&self) -> &str {
        self.get("wsrep_gcomm_uuid")
    }

    fn works(&self) -> bool {
        self.get("wsrep_cluster_status") == "Primary" && self.get("wsrep_ready") == "ON"
    }

    /// Why the member's log may lack changes of the cluster, if it may.
    pub(super) fn why_behind(&self, logs_replicated: bool) -> Option<&'static str> {
        if !self.works() {
            Some(CUT_OFF)
        } else if !logs_replicated && self.get("wsrep_cluster_size") != "1" {
            Some(
                "the server is a Galera member that does not log the changes of the others: turn log_slave_updates on",
            )
        } else if self.get("wsrep_local_state") != SYNCED && self.get("wsrep_local_recv_queue") != "0" {
            Some(
                "the server is a Galera member that is not synced, and has changes to apply: wait, or let the URL lead to another member",
            )
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Member, Rows, is_member};

    fn rows(text: &str) -> Rows {
        let row = |pair: &str| pair.split('=').map(|part| Some(part.to_owned())).collect();
        text.split_whitespace()
            .map(|pair| row(&format!("wsrep_{pair}")))
            .collect()
    }

    #[test]
    fn a_member_has_a_provider_that_is_not_turned_off() {
        for (variables, expected) in [
            ("", false),
            ("on=ON provider=none", false),
            ("on=OFF provider=libgalera_smm.so", false),
            ("on=ON provider=libgalera_smm.so", true),
            ("provider=libgalera_smm.so", true),
        ] {
            assert_eq!(is_member(&rows(variables)), expected, "{variables}");
        }
    }

    #[test]
    fn a_member_is_current_only_while_it_logs_the_changes_of_the_cluster() {
        const SYNCED: &str =
            "cluster_status=Primary ready=ON local_state=4 local_recv_queue=9 cluster_size=3";
        for (differs, logs_replicated, is_current) in [
            ("", true, true),
            ("cluster_status=non-Primary", true, false),
            ("ready=OFF", true, false),
            ("local_state=2", true, false),
            ("local_state=2 local_recv_queue=0", true, true),
            ("", false, false),
            ("cluster_size=1", false, true),
        ] {
            let why = Member(rows(&format!("{differs} {SYNCED}"))).why_behind(logs_replicated);
            assert_eq!(why.is_none(), is_current, "{differs}: {why:?}");
        }
    }
}
