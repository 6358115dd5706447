//! How many servers of a recording hold each key.

use std::fmt;

/// The replicas of each key. The second line of a recording has them as `copies=`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Replicas {
    #[default]
    One,
    Exactly(u32),
    /// More than one. Only writes that are seen at all servers show the number.
    Several,
}

/// Where the clients of a pool are. The second line of a recording of members has `layout=members`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Layout {
    #[default]
    Apart,
    /// Each machine runs `hearth serve`, and its clients read its own replica first.
    Members,
}

impl Layout {
    const FIELD: &str = "layout=members";

    /// Reads the comment lines of a recording.
    pub(super) fn read(comments: &str) -> Self {
        let line = comments.lines().find(|line| line.starts_with("# recording "));
        match line.is_some_and(|line| line.split([' ', ',']).any(|field| field == Self::FIELD)) {
            true => Self::Members,
            false => Self::Apart,
        }
    }

    /// Adds the field to the text of a recording.
    pub(crate) fn added_to(self, recording: &str) -> String {
        match self {
            Self::Apart => recording.to_owned(),
            Self::Members => {
                recording.replacen("\n# recording ", &format!("\n# recording {} ", Self::FIELD), 1)
            }
        }
    }
}

/// Fewer keys show no pattern.
const KEYS_MIN: usize = 5;

/// What the recorded servers have seen of one key.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Spread {
    pub(super) rows: usize,
    pub(super) servers: u32,
    pub(super) written_at: u32,
}

impl Replicas {
    /// `has_leases` says that a router has taken the lease of a key, and `is_whole` that all servers were recorded.
    pub(super) fn of(keys: &[Spread], has_leases: bool, is_whole: bool) -> Self {
        let mut written = Vec::from_iter(keys.iter().map(|key| key.written_at).filter(|at| *at > 0));
        written.sort_unstable();
        let reread = keys.iter().filter(|key| key.rows > 1).count();
        let shared = keys.iter().filter(|key| key.servers > 1).count();
        let median = if written.len() >= KEYS_MIN {
            written.get(written.len() / 2)
        } else {
            None
        };
        match median {
            Some(1) if !has_leases => Self::One,
            Some(replicas @ 2..) if is_whole => Self::Exactly(*replicas),
            Some(_) => Self::Several,
            // By default, 3 % of the gets go to another copy.
            None if has_leases || shared >= KEYS_MIN.max(reread / 50) => Self::Several,
            None => Self::One,
        }
    }

    /// Reads the comment lines of a recording. Those of earlier releases say nothing of replicas.
    pub(super) fn read(comments: &str) -> Option<Self> {
        let line = comments.lines().find(|line| line.starts_with("# recording "));
        let mut fields = line.unwrap_or_default().trim_end_matches(',').split(' ');
        match fields.find_map(|field| field.strip_prefix("copies=")) {
            None | Some("1") => Some(Self::One),
            Some("several") => Some(Self::Several),
            Some(number) => number
                .parse()
                .ok()
                .filter(|replicas| *replicas > 1)
                .map(Self::Exactly),
        }
    }

    /// Adds the field to the text of a recording.
    pub(crate) fn added_to(self, recording: &str) -> String {
        match self {
            Self::One => recording.to_owned(),
            replicas => recording.replacen("\n# recording ", &format!("\n# recording copies={replicas} "), 1),
        }
    }

    /// The least number of replicas.
    pub(crate) const fn least(self) -> u32 {
        match self {
            Self::One => 1,
            Self::Several => 2,
            Self::Exactly(replicas) => replicas,
        }
    }
}

impl fmt::Display for Replicas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Several => f.write_str("several"),
            replicas => replicas.least().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Layout, Replicas};

    #[test]
    fn a_recording_notes_its_layout_and_an_earlier_one_has_routers_apart() {
        let earlier = Replicas::Exactly(2).added_to("time_s\n# recording keep=1 hash=unknown\n");
        let text = Layout::Members.added_to(&earlier);
        assert_eq!(
            [&earlier, &text].map(|text| Layout::read(text)),
            [Layout::Apart, Layout::Members]
        );
        assert_eq!(Replicas::read(&text), Some(Replicas::Exactly(2)));
    }
}
