//! The scenarios that come with the program; each takes at most three minutes and 5,000 requests a second.

macro_rules! builtins {
    ($($name:literal)*) => {
        /// The name and TOML of each built-in scenario, in the order that `list` shows them.
        const BUILTINS: &[(&str, &str)] = &[$(($name, include_str!(concat!("../../scenarios/", $name, ".toml")))),*];
    };
}

builtins! {
    "smoke" "members" "site" "resize" "resize-warm" "lose-node" "rolling" "replicas" "replace-all" "lose-zone" "full-nodes" "full-resize"
    "flush-all" "trace-c52" "hash-shootout" "ttl" "hot-key" "metastable" "capacity-search"
}

/// The scenarios that commands run by themselves.
const UNLISTED: &[(&str, &str)] = &[
    ("demo", include_str!("unlisted/demo.toml")),
    ("traffic", include_str!("unlisted/traffic.toml")),
];

/// Returns the TOML of a built-in scenario.
#[must_use]
pub(crate) fn text(name: &str) -> Option<&'static str> {
    let found = BUILTINS
        .iter()
        .chain(UNLISTED)
        .find(|(builtin, _)| *builtin == name);
    found.map(|(_, text)| *text)
}

#[must_use]
pub(crate) fn names() -> Vec<&'static str> {
    BUILTINS.iter().map(|(name, _)| *name).collect()
}
