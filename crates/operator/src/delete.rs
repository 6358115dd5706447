//! The answers to a delete and to its dry run, as text.

use admin_api::keys::{Counted, Deletion, Inspection};
use service::number::count;

use crate::text::{paragraph, percent, share};

/// Refuses a prefix that is probably not what the user means.
pub(crate) fn check(prefix: &str) -> Result<(), String> {
    match prefix.strip_suffix('*') {
        Some(plain) => Err(format!("--prefix takes no wildcard: use --prefix '{plain}'")),
        None => Ok(()),
    }
}

fn sum(dry_run: &Deletion, of: fn(&Counted) -> u64) -> u64 {
    dry_run.servers.iter().map(of).sum()
}

fn is_complete(dry_run: &Deletion) -> bool {
    dry_run.servers.iter().all(|server| server.complete)
}

/// What the delete would remove.
pub(crate) fn preview(dry_run: &Deletion) -> String {
    let matching = sum(dry_run, |server| server.matching);
    let examined = sum(dry_run, |server| server.examined);
    let part = share(matching, examined).map(|share| format!(" ({})", percent(share)));
    let matching = count(matching);
    let examined = count(examined);
    let part = part.unwrap_or_default();
    let of = match is_complete(dry_run) {
        true => format!("the {examined} items that the servers list"),
        false => format!("a sample of {examined} items"),
    };
    let prefix = &dry_run.prefix;
    let mut out = paragraph(
        "",
        &format!("Of {of}, {matching}{part} have a key that begins with \"{prefix}\"."),
    );
    out.extend(
        warnings(dry_run)
            .iter()
            .map(|warning| paragraph("Warning: ", warning)),
    );
    out
}

/// Where the delete does more than its prefix says, or less.
pub(crate) fn warnings(dry_run: &Deletion) -> Vec<String> {
    let mut found = Vec::new();
    if sum(dry_run, |server| server.matching) == 0 {
        let among = match is_complete(dry_run) {
            true => Some(""),
            false => (sum(dry_run, |server| server.examined) > 0).then_some(" in the sample"),
        };
        found.extend(
            among.map(|among| {
                format!("No key{among} has this prefix. Check its spelling and its letter case.")
            }),
        );
    }
    if dry_run.patterns != [format!("{}*", dry_run.prefix)] {
        let patterns = dry_run.patterns.join(" ");
        found.push(format!(
            "The routes change keys, so all keys like these are deleted: {patterns}"
        ));
    }
    for server in &dry_run.servers {
        let name = &server.name;
        if server.is_emptied {
            found.push(format!(
                "{name} does not list its keys, so ALL its items are deleted."
            ));
        }
        found.extend(server.error.as_ref().map(|why| {
            format!("The keys of {name} are not counted, because {why}. They are deleted when it is back.")
        }));
    }
    found.extend(stuck(dry_run).into_iter().chain(gap(dry_run)));
    found
}

/// Why some keys stay on their servers, if they do.
pub(crate) fn stuck(dry_run: &Deletion) -> Option<String> {
    let servers = dry_run.servers.iter().filter(|server| server.is_stuck);
    let names = Vec::from_iter(servers.map(|server| server.name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!("{names} does not list its keys, and --own-keys forbids emptying it. Keys with this prefix stay misses there, also new ones. `hearth status` shows the fix.")
    })
}

/// Why some keys survive the delete, if they do.
pub(crate) fn gap(deletion: &Deletion) -> Option<String> {
    let places = [
        ("behind the proxy", &deletion.proxies),
        ("in the region of pool", &deletion.regions),
    ];
    let places = places.iter().filter(|(_, names)| !names.is_empty());
    let places =
        Vec::from_iter(places.map(|(place, names)| format!("{place} {}", names.join(", ")))).join(" and ");
    (!places.is_empty()).then(|| format!("the keys {places} are NOT deleted. Delete them there."))
}

pub(crate) fn result(deletion: &Deletion) -> String {
    let reach = if deletion.at_all_routers {
        "all routers"
    } else {
        "this router"
    };
    let prefix = &deletion.prefix;
    paragraph(
        "",
        &format!("The keys that begin with \"{prefix}\" are now misses at {reach}."),
    )
}

/// The servers that have an item with the key.
pub(crate) fn holders(found: &Inspection) -> Vec<&str> {
    let holders = found.copies.iter().filter(|copy| copy.item.is_some());
    holders.map(|copy| copy.server.as_str()).collect()
}

/// Where a key was before its delete.
fn whereabouts(found: &Inspection) -> String {
    let silent = found.copies.iter().filter(|copy| copy.error.is_some());
    let silent = String::from_iter(silent.map(|copy| format!(" {} is down.", copy.server)));
    match holders(found).join(", ") {
        names if !names.is_empty() => format!(" It was found at {names}.{silent}"),
        _ if !silent.is_empty() => silent,
        _ => " No server had it. To delete keys by their beginning, use --prefix.".to_owned(),
    }
}

pub(crate) fn key_preview(found: &Inspection) -> String {
    paragraph(
        "",
        &format!(
            "The key \"{}\" would be deleted.{}",
            found.key,
            whereabouts(found)
        ),
    )
}

pub(crate) fn key_result(found: &Inspection) -> String {
    paragraph(
        "",
        &format!("The key \"{}\" is now a miss.{}", found.key, whereabouts(found)),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{check, preview, warnings};

    #[test]
    fn a_preview_warns_of_all_that_goes_beyond_the_prefix() {
        let servers = json!([{"name": "a", "examined": 2000, "matching": 500}, {"name": "b", "is_emptied": true}, {"name": "d", "error": "it is down"}, {"name": "e", "is_stuck": true}]);
        let answer =
            json!({"prefix": "shop:", "patterns": ["*shop:*"], "servers": servers, "proxies": ["c"]});
        let text = preview(&from_value(answer).unwrap());
        for fact in [
            "a sample of 2,000",
            "500 (25.0 %)",
            "*shop:*",
            "b does not list",
            "proxy c",
            "d are not counted",
            "e does not list its keys, and --own-keys",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
        assert!(check("shop:*").is_err() && check("shop:").is_ok());
    }

    #[test]
    fn a_prefix_that_matches_no_key_is_reported() {
        for (matching, expected) in [(0, 1), (1, 0)] {
            let servers = json!([{"examined": 9, "matching": matching, "complete": true}]);
            let answer = json!({"prefix": "a", "patterns": ["a*"], "servers": servers});
            assert_eq!(warnings(&from_value(answer).unwrap()).len(), expected);
        }
    }
}
