//! Counts the writes to pools with replicas by the path that they have taken.

use service::counter::Counter;

/// A write is staged, or takes the leader path for one of these reasons.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WritePath {
    /// The router has read no records of a coordinator, or they list a router of 0.5.0 or older.
    Routers,
    Staged,
    /// The replicas of a key do not follow from the key alone.
    Layout,
    /// A replica is on a server that has no stages.
    Servers,
    Resize,
    /// A replica is failing, is being refilled, or has just had pending deletes.
    Unwell,
    /// The command cannot be staged, or its value is too large.
    Command,
    /// Another write of the key is running.
    Contested,
    /// A server is stopping or has no room for the stage, or the item is large, stale or on flash.
    Declined,
    /// Only some replicas have the item.
    Differ,
    /// A replica has answered late, or not at all.
    Late,
}

impl WritePath {
    /// In the order of the variants.
    pub const ALL: [Self; 11] = [
        Self::Routers,
        Self::Staged,
        Self::Layout,
        Self::Servers,
        Self::Resize,
        Self::Unwell,
        Self::Command,
        Self::Contested,
        Self::Declined,
        Self::Differ,
        Self::Late,
    ];

    /// The labels `path` and `reason`.
    pub const fn labels(self) -> (&'static str, &'static str) {
        let reason = match self {
            Self::Staged => return ("staged", "none"),
            Self::Routers => "routers",
            Self::Layout => "layout",
            Self::Servers => "servers",
            Self::Resize => "resize",
            Self::Unwell => "unwell",
            Self::Command => "command",
            Self::Contested => "contested",
            Self::Declined => "declined",
            Self::Differ => "differ",
            Self::Late => "late",
        };
        ("leader", reason)
    }
}

#[derive(Debug, Default)]
pub struct ByWritePath([Counter; WritePath::ALL.len()]);

impl ByWritePath {
    pub(crate) fn count(&self, path: WritePath) {
        self.0[path as usize].add(1);
    }

    pub fn get(&self, path: WritePath) -> u64 {
        self.0[path as usize].get()
    }
}

#[cfg(test)]
mod tests {
    use super::WritePath;

    #[test]
    fn each_path_is_listed_at_its_number() {
        for (number, path) in WritePath::ALL.into_iter().enumerate() {
            assert_eq!(path as usize, number);
        }
    }
}
