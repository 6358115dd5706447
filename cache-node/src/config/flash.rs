//! Parses the flash tier's options: `--flash DIRECTORY:SIZE` and memcached's `-o ext_path=FILE:SIZE`.

use std::ops::RangeInclusive;
use std::path::PathBuf;

use service::amount;

use super::{ConfigError, bad};

/// The name of the flash file inside the `--flash` directory.
const FILE: &str = "items.flash";

/// Maximum number of flash drives per node. It is limited because each drive needs eleven threads.
const DRIVES_MAX: usize = 32;
/// The allowed size range of one `--flash` or `ext_path` value. A size above 2 TiB is split into several
/// files.
const SIZES_BYTES: RangeInclusive<u64> = *flash::SIZES_BYTES.start()..=64 << 40;

/// The location and size of the file in which the flash tier stores items.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlashFile {
    /// The path of the flash file. The flash index is saved next to it.
    pub path: PathBuf,
    /// The size of the flash file in bytes.
    pub size_bytes: u64,
}

impl FlashFile {
    /// Splits the configured size evenly into flash files of at most 2 TiB. The first file has the configured
    /// path, and the others add the suffixes `.1`, `.2`, …
    pub(super) fn pieces(&self) -> impl Iterator<Item = Self> {
        let count = self.size_bytes.div_ceil(*flash::SIZES_BYTES.end()).max(1);
        (0..count).map(move |number| Self {
            path: match number {
                0 => self.path.clone(),
                later => self.path.with_added_extension(later.to_string()),
            },
            size_bytes: self.size_bytes / count,
        })
    }

    /// Parses all values of `--flash`, or else those of `-o ext_path`.
    pub(super) fn all(directories: &[String], files: &[String]) -> Result<Vec<Self>, ConfigError> {
        let mut all: Vec<Self> = match directories {
            [] => files
                .iter()
                .map(|text| Self::of_memcached(text))
                .collect::<Result<_, _>>()?,
            directories => directories
                .iter()
                .map(|text| Self::in_directory(text))
                .collect::<Result<_, _>>()?,
        };
        // Remove duplicates, because the configuration file and the command line may name the same drive.
        all.dedup();
        if all.len() > DRIVES_MAX {
            return Err(bad(
                "flash",
                format!("expected at most {DRIVES_MAX} drives, not {}", all.len()),
            ));
        }
        for (number, file) in all.iter().enumerate() {
            if all[..number].iter().any(|earlier| earlier.path == file.path) {
                return Err(bad("flash", format!("{} is named twice", file.path.display())));
            }
        }
        Ok(all)
    }

    /// Parses the `DIRECTORY:SIZE` value of `--flash`.
    pub(super) fn in_directory(text: &str) -> Result<Self, ConfigError> {
        let (directory, size) = text.rsplit_once(':').ok_or_else(|| {
            let why = format!("expected DIR:SIZE, such as /var/cache/hearth:100g, not `{text}`");
            bad("flash", why)
        })?;
        Self::new("flash", PathBuf::from(directory.trim()).join(FILE), size)
    }

    /// Parses the `FILE:SIZE` value of memcached's `-o ext_path`. A trailing `:` and drive class is ignored.
    pub(super) fn of_memcached(text: &str) -> Result<Self, ConfigError> {
        let mut parts = text.split(':');
        match (parts.next(), parts.next()) {
            (Some(file), Some(size)) => Self::new("-o ext_path", PathBuf::from(file.trim()), size),
            _no_size => {
                let why = format!("expected FILE:SIZE, such as /data/file:100G, not `{text}`");
                Err(bad("-o ext_path", why))
            }
        }
    }

    fn new(what: &str, path: PathBuf, size: &str) -> Result<Self, ConfigError> {
        let size_bytes = amount::bytes(size).map_err(|why| bad(what, why))?;
        if !SIZES_BYTES.contains(&size_bytes) {
            let (low, high) = SIZES_BYTES.into_inner();
            let [low, high] = [low, high].map(amount::bytes_text);
            return Err(bad(
                what,
                format!("expected a size from {low} to {high}, not `{size}`"),
            ));
        }
        Ok(Self { path, size_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_as_people_write_them() {
        for (text, path, gibibytes) in [
            ("/var/cache/hearth:500g", "/var/cache/hearth/items.flash", 500),
            ("C:\\odd:name: 1 GiB", "C:\\odd:name/items.flash", 1),
        ] {
            let file = FlashFile::in_directory(text).unwrap();
            assert_eq!((file.path, file.size_bytes), (path.into(), gibibytes << 30));
        }
        let file = FlashFile::of_memcached("/data/file:90G:default").unwrap();
        assert_eq!((file.path, file.size_bytes), ("/data/file".into(), 90 << 30));
    }

    #[test]
    fn a_large_drive_gets_several_files() {
        let pieces: Vec<_> = FlashFile::in_directory("/ssd:3t").unwrap().pieces().collect();
        let piece = |path: &str| FlashFile {
            path: path.into(),
            size_bytes: 3 << 39,
        };
        assert_eq!(pieces, [piece("/ssd/items.flash"), piece("/ssd/items.flash.1")]);
    }

    #[test]
    fn a_wrong_value_is_explained() {
        for (text, why) in [
            ("/var/cache", "expected DIR:SIZE"),
            ("/var/cache:500", "has no unit"),
            ("/var/cache:1m", "expected a size from 16MiB to 64TiB"),
        ] {
            let error = FlashFile::in_directory(text).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
