//! Admin endpoints that add, remove or replace single servers. They edit the newest requested list, so the
//! caller needs no copy of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use admin_api::preview::Preview;
use admin_api::topology::Topology;
use axum::extract::State;
use axum::http::StatusCode;
use serde::Deserialize;
use servers::server::NamedAddress;

use super::body::Posted;
use super::change::{default_pool, expect_server, note_on_reach};
use super::{Admin, Answer, Refusal, answer, bad, edit_guard, new_address, preview};
use control::{KeyMigration, Latest, ListChange};
use proxy::route::config::definition::{Definition, ServerList};
use proxy::route::tree::Config;

/// The body of a request that edits lists of servers.
#[derive(Debug, Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = r#"a JSON object such as {"servers": ["n3=10.0.0.3:11211"]}"#
)]
struct Request {
    /// `NAME=HOST:PORT` to add or replace a server, and `NAME` to remove it.
    servers: Vec<String>,
    /// The pool that gets the added servers.
    pool: Option<String>,
    /// The weight of the added servers. The default is the mean of the pool.
    weight: Option<f64>,
    /// Deletes the items that new servers hold.
    #[serde(default)]
    force: bool,
    #[serde(default)]
    how: KeyMigration,
    #[serde(default)]
    dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edit {
    Add,
    Remove,
    Replace,
}

pub(super) async fn add(State(admin): State<Admin>, body: Posted) -> Answer {
    carry_out(&admin, Edit::Add, body.read()?).await
}

pub(super) async fn remove(State(admin): State<Admin>, body: Posted) -> Answer {
    carry_out(&admin, Edit::Remove, body.read()?).await
}

pub(super) async fn replace(State(admin): State<Admin>, body: Posted) -> Answer {
    carry_out(&admin, Edit::Replace, body.read()?).await
}

/// Requests the edited lists, or previews them. The answer has the servers that each edited pool will have.
async fn carry_out(admin: &Admin, edit: Edit, request: Request) -> Answer {
    admin.expect_writable()?;
    if request.servers.is_empty() {
        return Err(bad("servers: name at least one server"));
    }
    if edit != Edit::Add && (request.pool.is_some() || request.weight.is_some()) {
        return Err(bad("only added servers take \"pool\" and \"weight\""));
    }
    if let Some(why) = admin.shared.why_unready() {
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, why.to_owned()));
    }
    // A preview also helps those who edit files instead.
    if !request.dry_run {
        edit_guard::check(&admin.shared).await?;
    }
    let (latest, exclusive) = admin.control.begin_edit().await?;
    let before = checked(admin, latest.definition.clone()).await?;
    let lists = match edit {
        Edit::Add => with_added(admin, &latest, &before, &request)?,
        Edit::Remove if request.how == KeyMigration::Drop => without_removed(&latest, &before, &request)?,
        Edit::Remove => BTreeMap::new(),
        Edit::Replace => with_replaced(admin, &latest, &before, &request)?,
    };
    let mut definition = latest.definition.clone();
    for (pool, list) in &lists {
        definition = definition.with_list(pool, list.clone());
    }
    let removed: &[String] = if edit == Edit::Remove {
        &request.servers
    } else {
        &[]
    };
    for name in removed {
        expect_server(admin, &before.pools, name)?;
        definition = definition.without_server(name);
    }
    let after = checked(admin, definition).await?;
    let pairs = (after.pools.iter()).filter_map(|view| Some((before.pool(&view.pool.name)?, view)));
    let edited = pairs.filter(|(before, after)| {
        lists.contains_key(&after.pool.name) || before.pool.servers.len() != after.pool.servers.len()
    });
    let edited: Vec<_> = edited.collect();
    if let Some((_, empty)) = edited.iter().find(|(_, after)| after.pool.servers.is_empty()) {
        let pool = &empty.pool.name;
        return Err(bad(format!(
            "pool {pool} would have no server: add another one first"
        )));
    }
    for (before, after) in &edited {
        new_address::check(admin, before, after).await.map_err(bad)?;
    }
    let fewer_replicas = edited.iter().filter_map(|(before, after)| {
        let pool = &after.pool.name;
        let servers = after.pool.servers.len();
        let replicas = before.replicas();
        (servers < replicas)
            .then(|| format!("pool {pool} will keep only {servers} of its {replicas} replicas of each key"))
    });
    let notes = edited
        .iter()
        .flat_map(|(_, after)| notes(admin, &latest, &after.pool.name));
    let notes: Vec<String> = fewer_replicas.chain(notes).collect();
    if request.dry_run {
        drop(exclusive);
        let mut pools = Vec::new();
        for (before, after) in edited {
            pools.push(preview::of(&admin.shared, before, after, &latest.met).await);
        }
        let unkept_promises = super::unkept::promises(&admin.shared, &after);
        return Ok(answer(
            StatusCode::OK,
            &Preview {
                pools,
                notes,
                unkept_promises,
            },
        ));
    }
    if request.how == KeyMigration::Copy {
        for name in removed {
            admin.control.leave(name.clone()).await?;
        }
    }
    for (pool, list) in lists {
        let change = ListChange {
            pool,
            list,
            force: request.force || edit == Edit::Remove,
            how: request.how,
            ..ListChange::default()
        };
        admin.control.request(change).await?;
    }
    let pools = edited.iter().map(|(_, after)| super::pool(after, &admin.shared));
    let document = Topology {
        pools: pools.collect(),
        notes,
        ..Default::default()
    };
    Ok(answer(StatusCode::ACCEPTED, &document))
}

/// Resolves the names of a configuration and validates it.
async fn checked(admin: &Admin, definition: Definition) -> Result<Config, Refusal> {
    let shared = Arc::clone(&admin.shared);
    let checked = tokio::task::spawn_blocking(move || {
        Config::check_with_names(
            &definition,
            &shared.proxy.settings.defaults,
            &shared.proxy.live,
            &shared.names,
            1,
        )
    });
    let ending = |_| Refusal(StatusCode::SERVICE_UNAVAILABLE, "the router is ending".to_owned());
    checked.await.map_err(ending)?.map_err(bad)
}

/// What the operator must know about an edit of `pool`.
fn notes(admin: &Admin, latest: &Latest, pool: &str) -> Vec<String> {
    let shared = &admin.shared;
    let lasts = match latest.discovered.get(pool) {
        Some(entries) => Some(format!(
            "pool {pool} finds its servers at {}. A removed server returns after {} s if it is still listed there",
            entries.join(", "),
            decisions::LEAVE_MAX.as_secs()
        )),
        None if shared.proxy.cluster.is_some() => None,
        None if shared.proxy.invalidations.are_durable() => Some(
            "the router keeps the new servers, also after a restart. Its configuration still has the former list, and only an edit of that list or POST /reload puts it in force again"
                .to_owned(),
        ),
        None => Some("the router has no state directory: after a restart, it uses the servers of its configuration".to_owned()),
    };
    lasts.into_iter().chain(note_on_reach(admin, pool)).collect()
}

/// The list of a pool that can be edited.
fn list_of(latest: &Latest, pool: &str) -> Result<ServerList, Refusal> {
    if let Some(entries) = latest.discovered.get(pool) {
        let entries = entries.join(", ");
        return Err(bad(format!(
            "pool {pool} finds its servers at {entries}: change them there"
        )));
    }
    let list = latest.definition.weighted_servers(pool);
    list.ok_or_else(|| {
        bad(format!(
            "pool {pool} has no plain list of servers: edit the configuration"
        ))
    })
}

fn with_added(
    admin: &Admin,
    latest: &Latest,
    before: &Config,
    request: &Request,
) -> Result<BTreeMap<String, ServerList>, Refusal> {
    let pool = request.pool.clone().unwrap_or_else(|| default_pool(admin));
    before.with_servers(&pool, ServerList::default()).map_err(bad)?;
    let mut list = list_of(latest, &pool)?;
    for entry in &request.servers {
        add_to(&mut list, entry, request.weight).map_err(bad)?;
    }
    Ok(BTreeMap::from([(pool, list)]))
}

/// The lists without the removed servers. A server that leaves by itself would hand over its items.
fn without_removed(
    latest: &Latest,
    before: &Config,
    request: &Request,
) -> Result<BTreeMap<String, ServerList>, Refusal> {
    let names = request.servers.iter();
    let definition = names.fold(latest.definition.clone(), |definition, name| {
        definition.without_server(name)
    });
    let pools = before
        .servers()
        .filter(|(_, server)| request.servers.contains(&server.name));
    // A pool that inherits its servers follows the pool that lists them.
    let pools = pools.filter(|(pool, _)| latest.definition.servers(pool).is_some());
    let lists = pools.map(|(pool, _)| {
        list_of(latest, pool)?;
        Ok((
            pool.to_owned(),
            definition.weighted_servers(pool).unwrap_or_default(),
        ))
    });
    lists.collect()
}

fn with_replaced(
    admin: &Admin,
    latest: &Latest,
    before: &Config,
    request: &Request,
) -> Result<BTreeMap<String, ServerList>, Refusal> {
    let mut lists = BTreeMap::new();
    for entry in &request.servers {
        if !entry.contains('=') {
            return Err(bad(format!(
                "expected NAME=HOST:PORT with the server's name and its new address, found {entry:?}"
            )));
        }
        let name = NamedAddress::read(entry).map_err(bad)?.name;
        expect_server(admin, &before.pools, &name)?;
        let pools = before.servers().filter(|(_, server)| server.name == name);
        // A pool that inherits its servers follows the pool that lists them.
        let pools = pools.filter(|(pool, _)| latest.definition.servers(pool).is_some());
        let pools: Vec<&str> = pools.map(|(pool, _)| pool).collect();
        if pools.is_empty() {
            return Err(bad(format!(
                "{name} is leaving, or it is in no plain list of servers"
            )));
        }
        for pool in pools {
            let mut list = lists.remove(pool).map_or_else(|| list_of(latest, pool), Ok)?;
            replace_in(&mut list, entry).map_err(bad)?;
            lists.insert(pool.to_owned(), list);
        }
    }
    Ok(lists)
}

/// Returns the place and the entry of the server that has the name of `new`. Fails if another server has its
/// address.
fn find(list: &ServerList, new: &NamedAddress) -> Result<Option<(usize, NamedAddress)>, String> {
    let listed = list.servers.iter().enumerate();
    let mut listed = listed.filter_map(|(place, entry)| Some((place, NamedAddress::read(entry).ok()?)));
    match (listed.clone()).find(|(_, old)| old.address == new.address && old.name != new.name) {
        Some((_, old)) => Err(format!(
            "{} is the address of the server {}",
            new.address, old.name
        )),
        None => Ok(listed.find(|(_, old)| old.name == new.name)),
    }
}

/// Appends a server. A listed one keeps its place, and gets the weight and the zone that are given.
#[expect(clippy::cast_precision_loss, reason = "a few servers")]
fn add_to(list: &mut ServerList, entry: &str, weight: Option<f64>) -> Result<(), String> {
    let new = NamedAddress::read(entry)?;
    match find(list, &new)? {
        Some((_, old)) if old.address == new.address && new.tls.is_some_and(|tls| old.tls != Some(tls)) => {
            return Err(format!(
                "the server {} exists, with other settings for TLS. Change them in the configuration",
                old.name
            ));
        }
        Some((place, old)) if old.address == new.address => {
            if let Some(zone) = new.zone.filter(|zone| old.zone.as_ref() != Some(zone)) {
                let listed = &list.servers[place];
                let without_zone = if old.zone.is_some() {
                    listed.rsplit_once('@')
                } else {
                    None
                };
                list.servers[place] = format!(
                    "{}@{zone}",
                    without_zone.map_or(listed.as_str(), |(start, _)| start)
                );
            }
            if let Some(weight) = weight {
                let weights = list.weights.get_or_insert_default();
                weights.resize(list.servers.len(), 1.0);
                weights[place] = weight;
            }
            return Ok(());
        }
        Some((_, old)) => {
            return Err(format!(
                "the server {} exists, at {}. Choose another name, or replace it",
                old.name, old.address
            ));
        }
        None => {}
    }
    if list.weights.is_some() || weight.is_some() {
        let weights = list.weights.get_or_insert_default();
        weights.resize(list.servers.len(), 1.0);
        let mean = (!weights.is_empty()).then(|| weights.iter().sum::<f64>() / weights.len() as f64);
        weights.push(weight.or(mean).unwrap_or(1.0));
    }
    list.servers.push(entry.trim().to_owned());
    Ok(())
}

/// Gives a server another address. It keeps its place and its weight. It also keeps its zone and its use of TLS,
/// unless `entry` names them.
fn replace_in(list: &mut ServerList, entry: &str) -> Result<(), String> {
    let new = NamedAddress::read(entry)?;
    let (place, old) = find(list, &new)?.ok_or_else(|| format!("{} is not in the list", new.name))?;
    let mut written = format!("{}={}", new.name, new.address);
    if matches!(new.address, servers::server::Address::Tcp(_)) {
        written += match new.tls.or(old.tls) {
            Some(true) => ":ascii:ssl",
            Some(false) => ":ascii:plain",
            None => "",
        };
        written.extend(new.zone.or(old.zone).map(|zone| format!("@{zone}")));
    }
    list.servers[place] = written;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::{ServerList, add_to, replace_in};

    fn list(servers: &str, weights: Option<&[f64]>) -> ServerList {
        ServerList {
            servers: servers.split(' ').map(str::to_owned).collect(),
            weights: weights.map(<[f64]>::to_vec),
        }
    }

    #[test]
    fn an_added_server_comes_last_and_has_the_mean_weight() {
        let mut servers = list("a=h:1 h:2", Some(&[100.0, 300.0]));
        for _ in 0..2 {
            assert_eq!(add_to(&mut servers, "c=h:3", None), Ok(()));
            assert_eq!(servers, list("a=h:1 h:2 c=h:3", Some(&[100.0, 300.0, 200.0])));
        }
        let mut servers = list("a=h:1", None);
        assert_eq!(add_to(&mut servers, "h:2", Some(2.0)), Ok(()));
        assert_eq!(servers, list("a=h:1 h:2", Some(&[1.0, 2.0])));
    }

    #[test]
    fn a_listed_server_gets_the_weight_and_the_zone_that_are_given() {
        let mut servers = list("a=h:1:ascii:ssl@east b=h:2", None);
        for (entry, weight) in [("a=h:1@west", None), ("b=h:2@east", Some(3.0)), ("b=h:2", None)] {
            assert_eq!(add_to(&mut servers, entry, weight), Ok(()));
        }
        assert_eq!(
            servers,
            list("a=h:1:ascii:ssl@west b=h:2@east", Some(&[1.0, 3.0]))
        );
        assert!(
            add_to(&mut servers, "b=h:2:ascii:ssl", None)
                .unwrap_err()
                .contains("TLS")
        );
    }

    #[test]
    fn a_name_or_an_address_is_not_used_twice() {
        let mut servers = list("a=h:1 b=h:2", None);
        assert!(add_to(&mut servers, "a=h:3", None).unwrap_err().contains("h:1"));
        assert!(
            add_to(&mut servers, "c=h:2", None)
                .unwrap_err()
                .contains("server b")
        );
        assert!(
            replace_in(&mut servers, "a=h:2")
                .unwrap_err()
                .contains("server b")
        );
        assert_eq!(servers, list("a=h:1 b=h:2", None));
    }

    #[test]
    fn a_replaced_server_keeps_its_place_its_zone_and_tls() {
        let mut servers = list("a=h:1:ascii:ssl@east h:2 c=h:3@east", None);
        for entry in ["a=i:1", "h:2=i:2", "c=i:3@west"] {
            assert_eq!(replace_in(&mut servers, entry), Ok(()));
        }
        assert_eq!(servers, list("a=i:1:ascii:ssl@east h:2=i:2 c=i:3@west", None));
    }
}
