//! Converts a twemproxy configuration file to ours. Each key stays on the server where twemproxy puts it.

mod pools;

use std::str::FromStr;

use placement::HashKind;
use serde_json::{Map, Value, json};

use pools::{Setting, Settings};

/// twemproxy's default hash function.
pub const HASH: &str = "fnv1a_64";

/// A twemproxy pool converted to a router configuration, with notes for the operator.
#[derive(Debug)]
pub struct Converted {
    pub config: Value,
    /// Settings that could not be put into the configuration, with what to do instead.
    pub notes: Vec<String>,
}

/// Converts the named pool, or the only one.
///
/// # Errors
/// Returns a message with the line number if the twemproxy file is invalid or has an unsupported setting.
pub fn convert(text: &str, pool: Option<&str>) -> Result<Converted, String> {
    let pools = pools::read(text)?;
    let names: Vec<&str> = pools.iter().map(|(name, _)| name.as_str()).collect();
    // A twemproxy file may have Redis pools as well as memcached pools.
    let for_memcached: Vec<&(String, Settings)> =
        pools.iter().filter(|(_, pool)| !speaks_redis(pool)).collect();
    let (name, settings) = match (pool, pools.as_slice()) {
        (_, []) => return Err("there is no pool in it".to_owned()),
        (None, [first, ..]) => match for_memcached.as_slice() {
            [] => first,
            [only] => only,
            several => {
                let names: Vec<&str> = several.iter().map(|(name, _)| name.as_str()).collect();
                return Err(format!(
                    "there are several pools, each with a port of its own: convert one at a time, and start a router for each. Put its \
                     name behind the file's: {}",
                    names.join(", ")
                ));
            }
        },
        (Some(wanted), pools) => {
            let found = pools.iter().find(|(name, _)| name == wanted);
            found.ok_or_else(|| {
                format!(
                    "there is no pool {wanted:?}; {}",
                    service::did_you_mean(wanted, &names)
                )
            })?
        }
    };
    Pool {
        settings,
        notes: Vec::new(),
    }
    .convert(name)
}

fn speaks_redis(pool: &Settings) -> bool {
    matches!(pool.get("redis"), Some((_, Setting::Text(text))) if ["true", "yes", "on"].contains(&text.to_ascii_lowercase().as_str()))
}

/// Returns the output of `--convert FILE [POOL]`: the router configuration, and notes on the remaining manual
/// steps.
///
/// # Errors
/// Returns the errors of [`convert`], with the file's name added.
pub fn convert_file(file: &str, pool: Option<&str>) -> Result<(String, Vec<String>), String> {
    let read = super::as_saved(std::path::Path::new(file)).and_then(|text| convert(&text, pool));
    let Converted { config, notes } = read.map_err(|why| format!("{file}: {why}"))?;
    Ok((format!("{config:#}\n"), notes))
}

struct Pool<'s> {
    settings: &'s Settings,
    notes: Vec<String>,
}

impl Pool<'_> {
    fn text(&self, name: &str) -> Result<Option<&str>, String> {
        match self.settings.get(name) {
            None => Ok(None),
            Some((_, Setting::Text(text))) => Ok(Some(text)),
            Some((line, Setting::List(_))) => Err(format!("line {line}: {name} is not a list")),
        }
    }

    fn read<T: FromStr>(&self, name: &str, expected: &str) -> Result<Option<T>, String> {
        let Some(text) = self.text(name)? else {
            return Ok(None);
        };
        let line = self.settings[name].0;
        let read = text.parse().ok();
        read.map(Some)
            .ok_or_else(|| format!("line {line}: {name} is {expected}, not {text:?}"))
    }

    /// Reads a boolean setting in any of libyaml's spellings.
    fn is_on(&self, name: &str) -> Result<bool, String> {
        match self.text(name)?.map(str::to_ascii_lowercase).as_deref() {
            None | Some("false" | "no" | "off") => Ok(false),
            Some("true" | "yes" | "on") => Ok(true),
            Some(other) => Err(format!(
                "line {}: {name} is true or false, not {other:?}",
                self.settings[name].0
            )),
        }
    }

    fn convert(mut self, name: &str) -> Result<Converted, String> {
        if self.is_on("redis")? {
            return Err(format!(
                "pool {name:?} speaks Redis; a router speaks memcached's protocol only"
            ));
        }
        let (servers, weights) = self.servers()?;
        let mut pool = Map::new();
        pool.insert("servers".to_owned(), json!(servers));
        if weights.iter().any(|weight| *weight != 1) {
            pool.insert("weights".to_owned(), json!(weights));
        }
        let hash = self.text("hash")?.unwrap_or(HASH);
        let distribution = self.text("distribution")?.unwrap_or("ketama");
        let mut route = json!(format!("PoolRoute|{name}"));
        let scheme = match distribution {
            "ketama" => "ketama-twemproxy",
            "modula" => "modulo-twemproxy",
            "random" => {
                route = json!({"type": "RandomRoute", "children": format!("Pool|{name}")});
                ""
            }
            other => return Err(format!("distribution is ketama, modula or random, not {other:?}")),
        };
        if !scheme.is_empty() {
            let kind: HashKind = format!("{scheme}:{hash}")
                .parse()
                .map_err(|error| format!("hash: {error}"))?;
            // twemproxy knows no hash stop.
            let name = format!("{kind}+whole-key");
            let hash = match self.text("hash_tag")? {
                Some(tag) => json!({"hash_func": name, "hash_tag": tag}),
                None => json!(name),
            };
            pool.insert("hash".to_owned(), hash);
        }
        if let Some(milliseconds) = self.read::<i64>("timeout", "a number of milliseconds")?
            && milliseconds > 0
        {
            pool.insert("server_timeout".to_owned(), json!(milliseconds));
            pool.insert("connect_timeout".to_owned(), json!(milliseconds));
        }
        if self.is_on("auto_eject_hosts")? {
            pool.insert("auto_eject_hosts".to_owned(), json!(true));
            for setting in ["server_failure_limit", "server_retry_timeout"] {
                if let Some(number) = self.read::<u64>(setting, "a number")? {
                    pool.insert(setting.to_owned(), json!(number));
                }
            }
        }
        if let Some(connections) = self.read::<u64>("server_connections", "a number")?
            && connections > 1
        {
            pool.insert("connections_per_server".to_owned(), json!(connections.min(64)));
        }
        self.note_flags()?;
        Ok(Converted {
            config: json!({"pools": {name: pool}, "route": route}),
            notes: self.notes,
        })
    }

    /// Adds notes for settings that are command-line flags here, and rejects unknown settings.
    fn note_flags(&mut self) -> Result<(), String> {
        const READ: [&str; 16] = [
            "auto_eject_hosts",
            "backlog",
            "distribution",
            "hash",
            "hash_tag",
            "preconnect",
            "redis",
            "redis_auth",
            "redis_db",
            "server_connections",
            "server_failure_limit",
            "server_retry_timeout",
            "servers",
            "tcpkeepalive",
            "timeout",
            "reuse_port",
        ];
        if let Some(listen) = self.text("listen")? {
            let mut words = listen.split_whitespace();
            let address = words.next().unwrap_or_default();
            let flags = match (address.rsplit_once(':'), words.next()) {
                (_, Some(mode)) if address.starts_with('/') => format!("-s {address} -a {mode}"),
                _ if address.starts_with('/') => format!("-s {address}"),
                (Some((host, port)), _) => format!("-l {host} -p {port}"),
                (None, _) => format!("-p {address}"),
            };
            self.notes
                .push(format!("start it with: hearth router {flags} -c FILE"));
        }
        if let Some(count) = self.text("client_connections")? {
            let note = format!("client_connections is a flag: --conn-limit {count}");
            self.notes.push(note);
        }
        let known = |name: &str| READ.contains(&name) || ["listen", "client_connections"].contains(&name);
        match self.settings.iter().find(|(name, _)| !known(name)) {
            Some((name, (line, _))) => Err(format!("line {line}: {name:?} is no setting of twemproxy's")),
            None => Ok(()),
        }
    }

    /// Returns the named servers of a twemproxy pool, and their weights.
    fn servers(&self) -> Result<(Vec<String>, Vec<u32>), String> {
        let Some((_, Setting::List(listed))) = self.settings.get("servers") else {
            return Err("a pool needs its list of servers, such as `servers: [10.0.0.1:11211:1]`".to_owned());
        };
        let read = listed.iter().map(|(line, written)| {
            server(written).ok_or_else(|| {
                format!("line {line}: {written:?} is not HOST:PORT:WEIGHT or HOST:PORT:WEIGHT NAME")
            })
        });
        read.collect::<Result<Vec<_>, _>>()
            .map(|servers| servers.into_iter().unzip())
    }
}

/// Parses a twemproxy server: `HOST:PORT:WEIGHT` or `/PATH:WEIGHT`, optionally followed by a name.
fn server(written: &str) -> Option<(String, u32)> {
    let mut words = written.split_whitespace();
    let place = words.next()?;
    let name = words.next();
    let (place, weight) = place.rsplit_once(':')?;
    let weight = weight.parse().ok()?;
    let address = if place.starts_with('/') {
        format!("unix:{place}")
    } else {
        let (host, port) = place.rsplit_once(':')?;
        port.parse::<u16>().ok()?;
        match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => place.to_owned(),
        }
    };
    // Key placement uses the server's name, which defaults to its address as written.
    let name = name.unwrap_or(place);
    Some((
        if name == address {
            address
        } else {
            format!("{name}={address}")
        },
        weight,
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::convert;

    #[test]
    fn twemproxys_example_is_converted() {
        let text = "alpha:\n  listen: 127.0.0.1:22121\n  hash: fnv1a_64\n  distribution: ketama\n  auto_eject_hosts: true\n  \
                    server_retry_timeout: 2000\n  server_failure_limit: 1\n  timeout: 400\n  hash_tag: \"{}\"\n  servers:\n   \
                    - 127.0.0.1:11211:1\n   - 10.0.0.2:11212:2 two\n   - /run/m.sock:1 three\n   - ::1:11213:1\n";
        let converted = convert(text, None).expect("a good file");
        assert_eq!(
            converted.config,
            json!({
                "pools": {"alpha": {
                    "servers": ["127.0.0.1:11211", "two=10.0.0.2:11212", "three=unix:/run/m.sock", "::1:11213=[::1]:11213"],
                    "weights": [1, 2, 1, 1],
                    "hash": {"hash_func": "ketama-twemproxy+whole-key", "hash_tag": "{}"},
                    "server_timeout": 400, "connect_timeout": 400,
                    "auto_eject_hosts": true, "server_failure_limit": 1, "server_retry_timeout": 2000
                }},
                "route": "PoolRoute|alpha"
            })
        );
        assert_eq!(
            converted.notes,
            ["start it with: hearth router -l 127.0.0.1 -p 22121 -c FILE"]
        );
    }

    #[test]
    fn what_cannot_be_converted_is_refused_with_what_to_do() {
        let with_redis =
            "a:\n  redis: true\n  servers: [h:1:1]\nb:\n  listen: /run/b 0666\n  servers: [h:2:1]\n";
        let converted = convert(with_redis, None).expect("the one for memcached");
        assert_eq!(
            converted.notes,
            ["start it with: hearth router -s /run/b -a 0666 -c FILE"]
        );
        let two = "a:\n  servers: [h:1:1]\nb:\n  distribution: random\n  servers: [h:2:1]\n";
        assert!(convert(two, None).expect_err("two pools").ends_with("a, b"));
        let random = convert(two, Some("b")).expect("one of them");
        assert_eq!(random.config["route"]["type"], "RandomRoute");
        for (text, complaint) in [
            ("a:\n  redis: true\n  servers: [h:1:1]", "speaks Redis"),
            ("a:\n  servers: [h:1]", "line 2: \"h:1\" is not HOST:PORT:WEIGHT"),
            ("a:\n  hash: murmer\n  servers: [h:1:1]", "murmur"),
            (
                "a:\n  timeout: soon\n  servers: [h:1:1]",
                "line 2: timeout is a number of milliseconds",
            ),
            ("a:\n  sevrers: [h:1:1]", "a pool needs its list of servers"),
            (
                "a:\n  colour: red\n  servers: [h:1:1]",
                "line 2: \"colour\" is no setting",
            ),
        ] {
            let error = convert(text, None).expect_err(text);
            assert!(error.contains(complaint), "{text:?}: {error}");
        }
    }
}
