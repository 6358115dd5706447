//! The file `coordinator.json` in the state directory.

use std::io;
use std::path::Path;

use decisions::role::Claim;
use host::disk::{Disk, Files, Survives};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::known::Known;

const FILE: &str = "coordinator.json";
const FORMAT: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Saved {
    format: u32,
    /// The values of `--cluster` and `--coordinator`. A changed `--coordinator` is saved when it has been carried out.
    pub cluster: String,
    pub option: String,
    pub claim: Option<Claim>,
    /// The address at which this router reaches the coordinator.
    pub via: Option<String>,
    /// The claim under which the file `coordination.store` was last served.
    pub held: Option<Claim>,
    pub routers: Known,
}

impl Saved {
    pub(super) fn new(cluster: &str, option: &str) -> Self {
        Self {
            format: FORMAT,
            cluster: cluster.to_owned(),
            option: option.to_owned(),
            claim: None,
            via: None,
            held: None,
            routers: Known::default(),
        }
    }

    /// Without the file, the router asks the others and the servers, as it does with an empty disk.
    pub(super) fn load(files: &dyn Files, directory: &Path) -> Option<Self> {
        let path = directory.join(FILE);
        let read = || -> io::Result<Self> {
            let saved: Self = serde_json::from_slice(&files.read(&path)?)?;
            match saved.format {
                FORMAT => Ok(saved),
                other => Err(io::Error::other(format!("format {other} is not known"))),
            }
        };
        let saved = read().inspect_err(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %error, "cannot read which router was the coordinator: asking the others");
            }
        });
        saved.ok()
    }

    pub(super) async fn write(&self, disk: &Disk, directory: &Path) -> io::Result<()> {
        let path = directory.join(FILE);
        let bytes = serde_json::to_vec(self)?;
        disk.run(move |files| files.replace(&path, &bytes, Survives::PowerFailure))
            .await
    }
}

/// Removes the file of a router that starts with another kind of coordinator, or with none. Its term would be outdated
/// if the router ever came back.
pub fn forget(files: &dyn Files, directory: &Path) {
    let path = directory.join(FILE);
    if files.read(&path).is_ok() {
        let _is_read_only = files.remove(&path);
    }
}
