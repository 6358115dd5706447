//! Server health, which decides whether a server gets requests.

pub mod eject;
pub mod tko;

/// A server's state, as shown in `stats servers`, /topology and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServerState {
    New,
    Up,
    Closed,
    SoftTko,
    HardTko,
}

impl ServerState {
    pub const ALL: [Self; 5] = [Self::New, Self::Up, Self::Closed, Self::SoftTko, Self::HardTko];

    pub const fn name(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Up => "up",
            Self::Closed => "closed",
            Self::SoftTko => "soft_tko",
            Self::HardTko => "hard_tko",
        }
    }
}
