//! Parses memcached's extended options, `-o name,name=value,…`.

use super::super::settings::Settings;
use super::super::{ConfigError, unsupported};

/// Whether a memcached `-o` option has an effect in Hearth.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum OptionSupport {
    Some,
    None,
    /// The option tunes memcached's flash storage (extstore), and has no effect on Hearth's flash tier.
    OtherFlash,
}

/// Adds an option without effect to the list that is logged at startup.
pub(super) fn note(option: &str, support: OptionSupport, ignored: &mut Vec<String>) {
    match support {
        OptionSupport::Some => {}
        OptionSupport::None => ignored.push(format!("-o {option}")),
        OptionSupport::OtherFlash => {
            ignored.push(format!("-o {option} (Hearth uses flash in its own way)"));
        }
    }
}

/// Returns the names of all known `-o` options.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    MEANINGFUL.iter().chain(MEANINGLESS).copied()
}

/// Whether `option` (`name` or `name=value`) tunes a memcached feature that this store does not have.
pub(super) fn has_no_effect(option: &str) -> bool {
    let name = option.split('=').next().unwrap_or_default();
    MEANINGLESS.contains(&name)
}

/// Applies one `-o` option, `name` or `name=value`, to `settings`.
pub(super) fn take(settings: &mut Settings, option: &str) -> Result<OptionSupport, ConfigError> {
    let (name, value) = option
        .split_once('=')
        .map_or((option, None), |(name, value)| (name.trim(), Some(value.trim())));
    let number = |example: &str| {
        let number = value.and_then(|value| value.parse::<u64>().ok());
        number.ok_or_else(|| ConfigError::Value {
            what: format!("-o {name}"),
            why: format!("expected a whole number, such as {name}={example}"),
        })
    };
    match name {
        "idle_timeout" => settings.idle_timeout = Some(format!("{}s", number("600")?)),
        "watcher_logbuf_size" => {
            settings.watch_buffer = Some(match value {
                Some(size) if size.ends_with(char::is_alphabetic) => size.to_owned(),
                _kibibytes => format!("{}KiB", number("256")?),
            });
        }
        "maxconns_fast" => settings.conn_limit_waits = Some(false),
        "no_maxconns_fast" => settings.conn_limit_waits = Some(true),
        "lru_crawler" => settings.crawler = Some(true),
        "no_lru_crawler" | "no_modern" => settings.crawler = Some(false),
        "ext_path" => {
            let paths = settings.ext_path.get_or_insert_default();
            paths.push(value.unwrap_or_default().to_owned());
        }
        _other if name.starts_with("ext_") => return Ok(OptionSupport::OtherFlash),
        _other if MEANINGLESS.contains(&name) => return Ok(OptionSupport::None),
        _other => {
            let ssl = name.strip_prefix("ssl_");
            ssl.and_then(|name| settings.tls.set(name, value))
                .unwrap_or_else(|| Err(no_such_option(name)))?;
        }
    }
    Ok(OptionSupport::Some)
}

/// The `-o` options that have an effect. The others are in [`MEANINGLESS`].
const MEANINGFUL: &[&str] = &[
    "idle_timeout",
    "watcher_logbuf_size",
    "maxconns_fast",
    "no_maxconns_fast",
    "lru_crawler",
    "no_lru_crawler",
    "no_modern",
    "ext_path",
    "ssl_chain_cert",
    "ssl_key",
    "ssl_keyformat",
    "ssl_ca_cert",
    "ssl_verify_mode",
    "ssl_min_version",
    "ssl_ciphers",
    "ssl_session_cache",
    "ssl_wbuf_size",
];

fn no_such_option(name: &str) -> ConfigError {
    let flag = format!("-o {name}");
    if name.starts_with("proxy_") {
        return unsupported(&flag, "use the binary `router` as the proxy");
    }
    let near = match service::nearest(name, names()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("expected one of: {}", MEANINGFUL.join(", ")),
    };
    ConfigError::Usage(format!("-o {name}: unknown option; {near}"))
}

/// The `-o` options that are accepted but ignored, because they tune memcached features that Hearth does not
/// have.
const MEANINGLESS: &[&str] = &[
    "modern",
    "hashpower",
    "hash_algorithm",
    "no_hashexpand",
    "tail_repair_time",
    "slab_reassign",
    "no_slab_reassign",
    "slab_automove",
    "slab_automove_ratio",
    "slab_automove_window",
    "no_slab_automove",
    "slab_automove_freeratio",
    "slab_chunk_max",
    "slab_sizes",
    "no_chunked_items",
    "lru_crawler_sleep",
    "lru_crawler_tocrawl",
    "lru_maintainer",
    "no_lru_maintainer",
    "hot_lru_pct",
    "warm_lru_pct",
    "hot_max_factor",
    "warm_max_factor",
    "temporary_ttl",
    "inline_ascii_resp",
    "no_inline_ascii_resp",
    "worker_logbuf_size",
    "resp_obj_mem_limit",
    "read_buf_mem_limit",
    "track_sizes",
    "no_track_sizes",
    "drop_privileges",
    "no_drop_privileges",
    "relaxed_privileges",
    "ssl_kernel_tls",
    "sock_cookie_id",
    // This option exists only in memcached 1.4.
    "expirezero_does_not_evict",
];
