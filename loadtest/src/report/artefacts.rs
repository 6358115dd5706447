//! A run's output directory. It is created before the run starts, so that errors show early, and filled when the
//! run ends.

use std::io;
use std::path::{Path, PathBuf};

use super::{card, ci, page, schema_1, sentences};
use crate::clock;
use crate::measure::outcome::{Outcome, Row, SCHEMA_VERSION};
use crate::measure::result::{Facts, RunResult};

/// Maximum number of characters of the scenario's name in a run directory's name.
const SLUG_CHARS_MAX: usize = 60;
/// Maximum number of run directories for the same scenario and start second.
const SAME_SECOND_MAX: u32 = 100;

#[derive(Debug, thiserror::Error)]
pub(crate) enum ArtefactError {
    #[error("cannot create the directory {path}: {}", plain(.source))]
    Folder { path: PathBuf, source: io::Error },
    #[error("cannot write {path}: {}", plain(.source))]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot read {path}: {}", plain(.source))]
    Read { path: PathBuf, source: io::Error },
    #[error("{path} is not a run: {why}")]
    NotARun { path: PathBuf, why: String },
}

/// Describes an I/O error in plain words, without the OS error number for common errors.
fn plain(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::StorageFull => "the disk is full".to_owned(),
        io::ErrorKind::PermissionDenied => "permission denied".to_owned(),
        io::ErrorKind::NotFound => "no such file or directory".to_owned(),
        io::ErrorKind::ReadOnlyFilesystem => "the file system is read-only".to_owned(),
        io::ErrorKind::NotADirectory => "a file is in the way".to_owned(),
        _ => error.to_string(),
    }
}

/// The directory that holds one run's output files.
#[derive(Debug, Clone)]
pub(crate) struct Artefacts {
    directory: PathBuf,
}

impl Artefacts {
    /// Makes `<root>/<name>-<utc>/` and puts `scenario.toml` there.
    ///
    /// # Errors
    /// The directory cannot be made or written to.
    pub(crate) fn create(root: &Path, name: &str, scenario_toml: &str) -> Result<Self, ArtefactError> {
        let base = format!("{}-{}", slug(name), clock::utc_stamp(clock::unix_now()));
        let refuse = |path: &Path, source| {
            Err(ArtefactError::Folder {
                path: path.to_owned(),
                source,
            })
        };
        if let Err(error) = std::fs::create_dir_all(root) {
            return refuse(root, error);
        }
        for attempt in 1..=SAME_SECOND_MAX {
            let directory = root.join(if attempt == 1 {
                base.clone()
            } else {
                format!("{base}-{attempt}")
            });
            match std::fs::create_dir(&directory) {
                Ok(()) => {
                    let artefacts = Self { directory };
                    artefacts.put("scenario.toml", scenario_toml)?;
                    return Ok(artefacts);
                }
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
                Err(error) => return refuse(&directory, error),
            }
        }
        refuse(&root.join(base), io::ErrorKind::AlreadyExists.into())
    }

    #[must_use]
    pub(crate) fn folder(&self) -> &Path {
        &self.directory
    }

    #[must_use]
    pub(crate) fn report_html(&self) -> PathBuf {
        self.directory.join("report.html")
    }

    /// Writes all of a run's output files. `run.json` comes first, because it matters most if the disk fills
    /// up.
    ///
    /// # Errors
    /// A file could not be written. Files written before it are kept.
    pub(crate) fn write(&self, outcome: &RunResult) -> Result<(), ArtefactError> {
        let json = serde_json::to_string(outcome).expect("plain numbers and text always serialise");
        self.put("run.json", &(json + "\n"))?;
        self.put("summary.txt", &card::text(outcome))?;
        self.put("report.html", &page::report(outcome))?;
        self.put("summary.md", &ci::markdown(outcome))?;
        self.put("junit.xml", &ci::junit(outcome))?;
        self.put("series.csv", &series(&outcome.series))
    }

    /// Copies one of the run's output files to another path, creating its directory if needed.
    ///
    /// # Errors
    /// The copy cannot be written.
    pub(crate) fn copy(&self, name: &str, copy: &Path) -> Result<(), ArtefactError> {
        let directory = copy
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty());
        directory
            .map_or(Ok(()), std::fs::create_dir_all)
            .and_then(|()| std::fs::copy(self.directory.join(name), copy))
            .map(drop)
            .map_err(|source| ArtefactError::Write {
                path: copy.to_owned(),
                source,
            })
    }

    fn put(&self, name: &str, text: &str) -> Result<(), ArtefactError> {
        write(&self.directory.join(name), text)
    }
}

/// Formats the time series as CSV, with one row per second.
fn series(rows: &[Row]) -> String {
    let number = |value: Option<f64>| value.map_or_else(String::new, |value| format!("{value:.4}"));
    let mut out = "t,phase,offered,done,failed,hits,misses,hit_rate,predicted,backend_reads,backend_queue,p50_us,p99_us\n".to_owned();
    for row in rows {
        let counts = [row.offered, row.done, row.failed, row.hits, row.misses].map(|count| count.to_string());
        out += &format!(
            "{:.3},{},{},{},{},{},{},{},{}\n",
            row.t,
            row.phase,
            counts.join(","),
            number(row.hit_rate()),
            number(row.predicted),
            row.backend_reads,
            row.backend_queue,
            row.p50_us,
            row.p99_us
        );
    }
    out
}

/// Writes a text file that only its owner may read, because reports and traces can name keys.
///
/// # Errors
/// Returns an error that names the path if the write fails.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), ArtefactError> {
    let mut options = std::fs::File::options();
    atomic_file::private::open(path, options.write(true).create(true).truncate(true))
        .and_then(|mut file| io::Write::write_all(&mut file, text.as_bytes()))
        .map_err(|source| ArtefactError::Write {
            path: path.to_owned(),
            source,
        })
}

/// Loads a saved run from its directory or its `run.json`.
///
/// # Errors
/// The file is missing, damaged or has an unsupported schema version.
pub(crate) fn read(path: &Path) -> Result<RunResult, ArtefactError> {
    let path = if path.is_dir() {
        path.join("run.json")
    } else {
        path.to_owned()
    };
    let text = match std::fs::read_to_string(&path) {
        Ok(text) => text,
        Err(source) => return Err(ArtefactError::Read { path, source }),
    };
    let read = serde_json::from_str::<serde_json::Value>(&text).and_then(|run| match run["schema"].as_u64() {
        Some(schema_1::SCHEMA) => schema_1::read(&run).map(|outcome| Ok(sentences::read(&outcome))),
        Some(schema) if schema == u64::from(SCHEMA_VERSION) => serde_json::from_str(&text).map(|outcome| Ok(with_facts(outcome, &run))),
        Some(schema) => Ok(Err(format!(
            "a newer release wrote it: its schema is {schema}, and this release reads up to {SCHEMA_VERSION}"
        ))),
        None => Ok(Err("expected the run.json of a run, or its directory".to_owned())),
    });
    let why = match read {
        Ok(Ok(outcome)) => return Ok(outcome),
        Ok(Err(why)) => why,
        Err(error) => format!(
            "the file is damaged or incomplete at line {}, column {}",
            error.line(),
            error.column()
        ),
    };
    Err(ArtefactError::NotARun { path, why })
}

/// Earlier builds wrote no `facts`. Their sentences then take that place.
fn with_facts(outcome: Outcome, run: &serde_json::Value) -> RunResult {
    match serde_json::from_value::<Facts>(run["facts"].clone()) {
        Ok(facts) if facts.belong_to(&outcome) => RunResult { outcome, facts },
        _ => sentences::read(&outcome),
    }
}

/// Converts a scenario's name to a form that is safe in a directory name.
fn slug(name: &str) -> String {
    let slug: String = name
        .chars()
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '_' {
                c.to_ascii_lowercase()
            } else {
                '-'
            }
        })
        .take(SLUG_CHARS_MAX)
        .collect();
    let slug = slug.trim_matches('-');
    if slug.is_empty() {
        "run".to_owned()
    } else {
        slug.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_reads_back_as_it_was_written() {
        let root = tempfile::tempdir().unwrap();
        let artefacts = Artefacts::create(root.path(), "a/../b <i>", "name = \"x\"\n").unwrap();
        assert!(
            artefacts
                .folder()
                .file_name()
                .unwrap()
                .to_str()
                .unwrap()
                .starts_with("a----b--i-2"),
            "{artefacts:?}"
        );
        let outcome = Outcome {
            schema: SCHEMA_VERSION,
            scenario: "x".into(),
            seed: 7,
            ..Outcome::default()
        };
        let outcome = RunResult {
            outcome,
            facts: Facts::default(),
        };
        artefacts.write(&outcome).unwrap();
        assert_eq!(read(artefacts.folder()).unwrap(), outcome);
        for name in [
            "run.json",
            "summary.txt",
            "report.html",
            "series.csv",
            "scenario.toml",
        ] {
            assert!(artefacts.folder().join(name).is_file(), "{name}");
        }
    }

    #[test]
    fn two_runs_in_one_second_get_two_directories() {
        let root = tempfile::tempdir().unwrap();
        let directories: Vec<_> = (0..3)
            .map(|_| {
                Artefacts::create(root.path(), "x", "")
                    .unwrap()
                    .folder()
                    .to_owned()
            })
            .collect();
        assert!(directories[0] != directories[1] && directories[1] != directories[2]);
    }

    #[test]
    fn a_place_that_cannot_be_written_is_told_plainly() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("file");
        std::fs::write(&file, "").unwrap();
        let error = Artefacts::create(&file.join("runs"), "x", "").unwrap_err();
        assert_eq!(
            error.to_string(),
            format!(
                "cannot create the directory {}: a file is in the way",
                file.join("runs").display()
            )
        );
        assert_eq!(
            read(&root.path().join("none")).unwrap_err().to_string(),
            format!(
                "cannot read {}: no such file or directory",
                root.path().join("none").display()
            )
        );
    }
}
