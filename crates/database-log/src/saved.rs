//! Small files in the state folder that record where to resume the database log after a restart.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use atomic_file::Survives;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::error;

/// How often the position in the database log is saved. After a restart, the router repeats the deletes since
/// the saved position.
const SAVE_TICK: Duration = Duration::from_secs(1);

pub(crate) fn read<T: DeserializeOwned>(folder: &Path, file: &str) -> Option<T> {
    serde_json::from_slice(&fs::read(folder.join(file)).ok()?).ok()
}

/// Writes the file atomically.
fn write(folder: &Path, file: &str, saved: &impl Serialize) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    atomic_file::replace(
        &folder.join(file),
        &serde_json::to_vec(saved)?,
        Survives::ProcessCrash,
    )
}

/// Saves the latest value whenever it changes, at most once per `SAVE_TICK`.
pub(crate) async fn keep_saving<T: Serialize + Clone>(
    folder: Option<PathBuf>,
    file: &str,
    mut newest: watch::Receiver<T>,
) -> io::Result<()> {
    loop {
        let saved = newest.borrow_and_update().clone();
        if let Some(folder) = &folder
            && let Err(error) = write(folder, file, &saved)
        {
            error!(%error, "cannot save the position in the log of the database in the --state folder");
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
    use super::{read, write};

    #[test]
    fn a_position_survives_a_restart() {
        let folder = tempfile::TempDir::new().expect("a scratch folder");
        let folder = folder.path().join("new");
        assert_eq!(read::<String>(&folder, "position"), None);
        for text in ["log.000001", "log.000002"] {
            write(&folder, "position", &text).expect("written");
            assert_eq!(read::<String>(&folder, "position").as_deref(), Some(text));
        }
    }
}
