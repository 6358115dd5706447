//! The value of `--zone`.

use std::str::FromStr;

use servers::server::{Listed, Source, read_zone};

/// The zone in which a router runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OwnZone {
    Named(String),
    /// The zone that this Kubernetes service reports for the router's own pod.
    Of(Source),
}

impl FromStr for OwnZone {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if !text.trim_start().starts_with("k8s+") {
            return read_zone(text).map(Self::Named);
        }
        match Listed::read(text)? {
            Listed::Several { source, .. } => Ok(Self::Of(source)),
            Listed::One(_) => Err("expected k8s+NAMESPACE/SERVICE:PORT".to_owned()),
        }
    }
}
