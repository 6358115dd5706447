//! The answers to a delete by prefix and to its dry run, as text.

use serde::Deserialize;

use crate::text::{count, paragraph, percent, share};

/// `POST /keys/delete`
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Deletion {
    prefix: String,
    patterns: Vec<String>,
    /// Only a dry run has the servers.
    servers: Vec<Server>,
    pub proxies: Vec<String>,
    /// Whether the pending deletes outlive the router.
    pub saved: bool,
    pub at_all_routers: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Server {
    name: String,
    examined: u64,
    matching: u64,
    complete: bool,
    is_emptied: bool,
    error: Option<String>,
}

/// Refuses a prefix that is probably not what the user means.
pub(crate) fn check(prefix: &str) -> Result<(), String> {
    match prefix.strip_suffix('*') {
        Some(plain) => Err(format!("--prefix takes no wildcard: use --prefix '{plain}'")),
        None => Ok(()),
    }
}

impl Deletion {
    /// What the delete would remove.
    pub(crate) fn preview(&self) -> String {
        let sum = |of: fn(&Server) -> u64| self.servers.iter().map(of).sum::<u64>();
        let (matching, examined) = (sum(|server| server.matching), sum(|server| server.examined));
        let part = share(matching, examined).map(|share| format!(" ({})", percent(share)));
        let (matching, examined, part) = (count(matching), count(examined), part.unwrap_or_default());
        let of = match self.servers.iter().all(|server| server.complete) {
            true => format!("all {examined} items"),
            false => format!("a sample of {examined} items"),
        };
        let mut out = paragraph(
            "",
            &format!(
                "Of {of}, {matching}{part} have a key that begins with \"{}\".",
                self.prefix
            ),
        );
        if self.patterns != [format!("{}*", self.prefix)] {
            let patterns = self.patterns.join(" ");
            out += &paragraph(
                "Warning: ",
                &format!("The routes change keys, so all keys like these are deleted: {patterns}"),
            );
        }
        for Server { name, .. } in self.servers.iter().filter(|server| server.is_emptied) {
            out += &paragraph(
                "Warning: ",
                &format!("{name} does not list its keys, so ALL its items are deleted."),
            );
        }
        for Server { name, error, .. } in &self.servers {
            let warning = error.as_ref().map(|why| {
                format!(
                    "The keys of {name} are not counted, because {why}. They are deleted when it is back."
                )
            });
            out.extend(warning.map(|warning| paragraph("Warning: ", &warning)));
        }
        out.extend(self.gap().map(|gap| paragraph("Warning: ", &gap)));
        out
    }

    /// Why some keys survive the delete, if they do.
    pub(crate) fn gap(&self) -> Option<String> {
        let proxies = self.proxies.join(", ");
        (!proxies.is_empty())
            .then(|| format!("the keys behind the proxy {proxies} are NOT deleted. Delete them there."))
    }

    pub(crate) fn result(&self) -> String {
        let reach = if self.at_all_routers {
            "all routers"
        } else {
            "this router"
        };
        paragraph(
            "",
            &format!(
                "The keys that begin with \"{}\" are now misses at {reach}.",
                self.prefix
            ),
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::{Deletion, check};

    #[test]
    fn a_preview_warns_of_all_that_goes_beyond_the_prefix() {
        let servers = json!([{"name": "a", "examined": 2000, "matching": 500}, {"name": "b", "is_emptied": true}, {"name": "d", "error": "it is down"}]);
        let answer =
            json!({"prefix": "shop:", "patterns": ["*shop:*"], "servers": servers, "proxies": ["c"]});
        let text = from_value::<Deletion>(answer).unwrap().preview();
        for fact in [
            "a sample of 2,000",
            "500 (25.0 %)",
            "*shop:*",
            "b does not list",
            "proxy c",
            "d are not counted",
        ] {
            assert!(text.contains(fact), "{fact}: {text}");
        }
        assert!(check("shop:*").is_err() && check("shop:").is_ok());
    }
}
