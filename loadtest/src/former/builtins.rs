//! Built-in scenarios of earlier releases. They keep their original format and are translated like any old
//! scenario file.

macro_rules! builtins {
    ($($name:literal)*) => {
        const BUILTINS: &[(&str, &str)] = &[$(($name, include_str!(concat!("scenarios/", $name, ".toml")))),*];
    };
}

builtins! {
    "add-node" "base-3000rps" "eviction" "gutter" "hot-key-expiry" "hot-key-herd" "kill-node" "metastable-guarded" "popularity-shift"
    "remove-node" "replica-invalidate-partition" "replica-loss" "restart-cold-vs-warm" "restart-node" "rolling-replace" "rolling-restart"
    "ttl-jitter" "ttl-limited" "ttl-sync" "warm-baseline" "warmup-route"
}

/// Returns the TOML of the old built-in scenario with this name.
#[must_use]
pub fn text(name: &str) -> Option<&'static str> {
    BUILTINS
        .iter()
        .find(|(builtin, _)| *builtin == name)
        .map(|(_, text)| *text)
}

#[must_use]
pub fn names() -> Vec<&'static str> {
    BUILTINS.iter().map(|(name, _)| *name).collect()
}
