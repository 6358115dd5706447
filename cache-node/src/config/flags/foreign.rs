//! memcached's flags that have no effect here or are refused. They are parsed so that messages can name them.

use std::ffi::OsString;
use std::path::PathBuf;

use super::super::settings::heading;
use super::super::{ConfigError, unsupported};
use super::extended;

/// Options that have the same names as in memcached.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = heading::IGNORED)]
pub(super) struct MemcachedNames {
    /// Turn cas off. Hearth always supports cas
    #[arg(short = 'C', long = "disable-cas", hide_short_help = true)]
    disable_cas: bool,
    /// Choose worker threads by the NAPI ids of the network card. Hearth gives clients to the least busy thread
    #[arg(short = 'N', long = "napi-ids", hide_short_help = true, value_name = "NUM")]
    napi_ids: Option<String>,
    /// Growth factor of slab classes. Hearth has no slab classes
    #[arg(
        short = 'f',
        long = "slab-growth-factor",
        hide_short_help = true,
        value_name = "NUM"
    )]
    slab_growth_factor: Option<String>,
    /// Smallest slab chunk. Hearth has no slab classes
    #[arg(
        short = 'n',
        long = "slab-min-size",
        hide_short_help = true,
        value_name = "BYTES"
    )]
    slab_min_size: Option<String>,
    /// Use large memory pages
    #[arg(short = 'L', long = "enable-largepages", hide_short_help = true)]
    large_pages: bool,
    /// UDP port. Hearth has no UDP, so only 0 (off) is accepted [default: 0]
    #[arg(short = 'U', long = "udp-port", hide_short_help = true, value_name = "NUM")]
    udp_port: Option<String>,
    /// Words without a flag. memcached ignores them, and some manifests have `modern` without its `-o`.
    #[arg(hide = true)]
    words: Vec<String>,
}

impl MemcachedNames {
    /// Rejects unsupported flags that cannot be ignored safely, and stray words.
    pub(super) fn refuse_unsupported(&self) -> Result<(), ConfigError> {
        if self.udp_port.as_deref().is_some_and(|port| port != "0") {
            return Err(unsupported(
                "-U (--udp-port)",
                "Hearth has no UDP; remove the option, or set it to 0",
            ));
        }
        let is_option = |word: &&String| extended::has_no_effect(word);
        if let Some(word) = self.words.iter().find(|word| !is_option(word)) {
            return Err(ConfigError::Usage(format!(
                "unexpected word `{word}`: each value needs its option, such as -m 64; `hearth cache-node --help` lists all options"
            )));
        }
        Ok(())
    }

    /// Returns the flags on the command line that are accepted but have no effect.
    pub(super) fn ignored(&self) -> impl Iterator<Item = String> {
        [
            (self.disable_cas, "-C"),
            (self.napi_ids.is_some(), "-N"),
            (self.slab_growth_factor.is_some(), "-f"),
            (self.slab_min_size.is_some(), "-n"),
            (self.large_pages, "-L"),
        ]
        .into_iter()
        .filter(|(given, _)| *given)
        .map(|(_, flag)| flag.to_owned())
        .chain(self.words.iter().cloned())
    }
}

/// The name under which the user gave the path for saved items.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PathOption {
    /// `--persist`, or a setting of the configuration file.
    Persist,
    /// `-e` or `--memory-file`. Manifests create that file before memcached starts.
    MemoryFile,
}

impl PathOption {
    /// The name on a command line that has the option under one of its names.
    pub(super) fn on(args: &[OsString]) -> Self {
        // Long names may be cut short, and no other one begins like this.
        match args
            .iter()
            .any(|word| word.as_encoded_bytes().starts_with(b"--pe"))
        {
            true => Self::Persist,
            false => Self::MemoryFile,
        }
    }
}

/// The directory for `-e FILE`. If `FILE` is a memcached memory file, whose format is incompatible, returns
/// `FILE.hearth`.
pub(super) fn beside_memory_file(file: PathBuf, option: PathOption, ignored: &mut Vec<String>) -> PathBuf {
    const MEBIBYTE: u64 = 1 << 20;
    // memcached's memory file is as large as its memory limit, so its size is a whole number of mebibytes.
    let has_its_size = |len: u64| len > 0 && len.is_multiple_of(MEBIBYTE);
    let is_memcacheds = std::fs::metadata(&file).is_ok_and(|found| {
        found.is_file() && (option == PathOption::MemoryFile || has_its_size(found.len()))
    });
    if !is_memcacheds {
        return file;
    }
    let mut directory = file.clone().into_os_string();
    directory.push(".hearth");
    let directory = PathBuf::from(directory);
    ignored.push(format!(
        "-e {} (a memory file of memcached, which you can delete; items are kept in {})",
        file.display(),
        directory.display()
    ));
    directory
}
