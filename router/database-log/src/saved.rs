//! Small files in the state directory that record where to resume the database log after a restart.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use host::disk::{Disk, Files, Survives};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::error;

/// How often the position in the database log is saved. After a restart, the router repeats the deletes since
/// the saved position.
const SAVE_TICK: Duration = Duration::from_secs(1);

/// The router's state directory, and the thread that writes its files.
#[derive(Debug, Clone)]
pub struct Folder {
    pub path: PathBuf,
    pub disk: Disk,
}

pub(crate) fn read<T: DeserializeOwned>(directory: &Folder, file: &str) -> Option<T> {
    serde_json::from_slice(&directory.disk.files().read(&directory.path.join(file)).ok()?).ok()
}

/// Writes the file atomically.
async fn write(directory: &Folder, file: &str, saved: impl Serialize) -> io::Result<()> {
    let path = directory.path.join(file);
    let text = serde_json::to_vec(&saved)?;
    let replace = move |files: &dyn Files| files.replace(&path, &text, Survives::ProcessCrash);
    directory.disk.run(replace).await
}

/// Saves the latest value whenever it changes, at most once per `SAVE_TICK`.
pub(crate) async fn keep_saving<T: Serialize + Clone>(
    directory: Option<Folder>,
    file: &str,
    mut newest: watch::Receiver<T>,
) -> io::Result<()> {
    loop {
        let saved = newest.borrow_and_update().clone();
        if let Some(directory) = &directory
            && let Err(error) = write(directory, file, saved).await
        {
            error!(%error, "cannot save the position in the log of the database in the --state directory");
        }
        sleep(SAVE_TICK).await;
        newest
            .changed()
            .await
            .map_err(|_closed| super::track::stopping())?;
    }
}

#[cfg(test)]
mod tests {
    use super::{Disk, Folder, read, write};

    #[tokio::test]
    async fn a_position_survives_a_restart() {
        let directory = tempfile::TempDir::new().expect("a scratch folder");
        let path = directory.path().to_owned();
        let disk = Disk::start().expect("a thread");
        let directory = Folder { path, disk };
        assert_eq!(read::<String>(&directory, "position"), None);
        for text in ["log.000001", "log.000002"] {
            write(&directory, "position", text).await.expect("written");
            assert_eq!(read::<String>(&directory, "position").as_deref(), Some(text));
        }
    }
}
