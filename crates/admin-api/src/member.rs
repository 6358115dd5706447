//! A machine that runs `hearth serve`.

use serde::{Deserialize, Serialize};

/// `GET /member`. Only the admin port of `hearth serve` has this path.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Member {
    /// Identifies its state directory. A clone has the id of its original until it notices that.
    pub id: String,
    /// The host name, or `--name`.
    pub name: String,
    /// The admin address at which the other members reach it.
    pub admin: String,
    pub stage: Stage,
    /// The id of its cluster, if it has one.
    pub cluster: Option<String>,
    /// `None` with `--no-server`.
    pub server: Option<Server>,
    /// The value of `--copies`.
    pub copies: usize,
    /// Whether `hearth init` runs there.
    pub is_founding: bool,
    /// Whether the request had this member's token. Only `GET /member` tells.
    pub accepts_token: bool,
    /// The file of the token that a lone member has created for itself. Only `GET /member` tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_file: Option<String>,
    /// Whether its cluster has a router of 0.5.0 or older. No member then takes over from a lost coordinator by itself.
    pub has_earlier_release: bool,
    pub problems: Vec<Problem>,
}

/// Whether a member has a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// It runs without `--join`, as a cluster of one machine.
    Alone,
    /// It looks for its cluster, or waits for `hearth init`.
    Waiting,
    Joined,
    #[default]
    #[serde(other)]
    Other,
}

/// The server that a member runs. It need not be in the pool.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Server {
    /// The name under which the pool has or had it. It stays when the machine is renamed.
    pub name: String,
    pub address: String,
    pub zone: String,
}

impl Server {
    /// The server as `hearth add` takes it.
    #[must_use]
    pub fn entry(&self) -> String {
        format!("{}={}@{}", self.name, self.address, self.zone)
    }
}

/// What keeps a member from taking its place.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Problem {
    pub code: Code,
    /// A fragment that names the cause.
    pub what: String,
    /// Whole sentences.
    pub cure: String,
}

/// The kinds of a member's problems.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    NoCluster,
    MachineSilent,
    NoMember,
    TokenDiffers,
    TokenRotating,
    PortClosed,
    NameTaken,
    AddressTaken,
    CopiesDiffer,
    OtherCluster,
    AddressShared,
    AddressUnproven,
    InMinority,
    ServesAlone,
    DiskFull,
    UpgradeWaits,
    #[default]
    #[serde(other)]
    NotJoined,
}

impl Code {
    /// The code in `hearth status --json`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NoCluster => "no_cluster",
            Self::MachineSilent => "machine_silent",
            Self::NoMember => "no_member",
            Self::TokenDiffers => "token_differs",
            Self::TokenRotating => "token_rotating",
            Self::PortClosed => "port_closed",
            Self::NameTaken => "name_taken",
            Self::AddressTaken => "address_taken",
            Self::CopiesDiffer => "copies_differ",
            Self::OtherCluster => "other_cluster",
            Self::AddressShared => "address_shared",
            Self::AddressUnproven => "address_unproven",
            Self::InMinority => "in_minority",
            Self::ServesAlone => "serves_alone",
            Self::DiskFull => "disk_full",
            Self::UpgradeWaits => "upgrade_waits",
            Self::NotJoined => "not_joined",
        }
    }
}

impl Problem {
    #[must_use]
    pub fn new(code: Code, what: impl Into<String>, cure: impl Into<String>) -> Self {
        Self {
            code,
            what: what.into(),
            cure: cure.into(),
        }
    }

    /// The problem of `members`, unless all have the same `--copies`.
    #[must_use]
    pub fn of_copies<'m>(members: impl IntoIterator<Item = &'m Member>) -> Option<Self> {
        let mut members = members.into_iter();
        let first = members.next()?;
        let other = members.find(|member| member.copies != first.copies)?;
        Some(Self::new(
            Code::CopiesDiffer,
            format!(
                "the machine {} has --copies {}, and {} has --copies {}",
                first.name, first.copies, other.name, other.copies
            ),
            "Give all machines the same --copies. A cluster changes its number of replicas when all have the new one.",
        ))
    }
}

/// The answer to `POST /member/init`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Founded {
    /// The names of the servers that the new cluster has, or that are about to join it.
    pub servers: Vec<String>,
}

/// The answer to `POST /member/ticket`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ticket {
    /// The address of the dashboard, for a browser on any machine that reaches it.
    pub url: String,
    pub valid_seconds: u64,
}
