//! The state directory of a router that has no `--state`.
//!
//! ```text
//! $STATE_DIRECTORY                                  the usual one of a systemd service
//! $XDG_STATE_HOME/hearth-router/127.0.0.1-11211     the usual one otherwise
//! …/127.0.0.1-11211@HOST                            the spare one, which is preferred if it exists
//! ```
//!
//! Routers can have the same usual directory, for example on machines that share a home directory. The one that finds
//! it in use creates its spare one. After a takeover, the spare one can be a link to the predecessor's directory.

use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use atomic_file::{Survives, private};
use invalidation::SpoolError;
use rustix::fs::Access;

use crate::args::Options;
use proxy::net::inherited::Inherited;

/// The router that uses the directory locks this file. It has that router's [`Places::user`].
const USER_FILE: &str = "used-by";
/// The path of the configuration file with which a router has last started in the directory.
const CONFIG_FILE: &str = "started-from";
/// File systems allow 255 bytes, and the host name needs up to 65 of them.
const NAME_MAX_BYTES: usize = 180;

/// The address by which clients know the router after a restart too. It is only the first one that the router has, so
/// that a new TLS port or socket does not cost the state.
pub(super) fn lasting_address(options: &Options, inherited: &Inherited) -> Option<String> {
    if options.embedded.is_some() {
        return None;
    }
    let plain = match &inherited.tcp {
        _ if options.is_port_off => None,
        Some(socket) => socket.local_addr().ok(),
        None => Some(SocketAddr::new(options.listen, options.port)),
    };
    let tls = options.tls_port.map(|port| SocketAddr::new(options.listen, port));
    if let Some(tcp) = plain.into_iter().chain(tls).find(|tcp| tcp.port() != 0) {
        return Some(format!("{}-{}", tcp.ip(), tcp.port()));
    }
    let path = match &options.unix_socket {
        Some(path) => std::path::absolute(path).ok()?,
        None => inherited
            .unix
            .as_ref()?
            .local_addr()
            .ok()?
            .as_pathname()?
            .to_owned(),
    };
    Some(format!("unix{}", path.display()))
}

fn file_name(text: &str) -> String {
    let plain = |sign: char| {
        if sign.is_ascii_alphanumeric() || ".-".contains(sign) {
            sign
        } else {
            '_'
        }
    };
    let name = String::from_iter(text.chars().map(plain));
    name[name.len().saturating_sub(NAME_MAX_BYTES)..].to_owned()
}

/// Where one router's directory can be.
#[derive(Debug, Clone)]
pub(super) struct Places {
    /// Contains the other two, or is the usual one.
    base: PathBuf,
    usual: PathBuf,
    spare: PathBuf,
    /// The address, the host and the network namespace. Two routers that agree in them run one after the other.
    user: String,
}

impl Places {
    pub(super) fn of_this_process(address: &str) -> io::Result<Self> {
        let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Self::new(address, &host, |name| std::env::var_os(name))
    }

    /// `variable` reads the environment.
    fn new(address: &str, host: &str, variable: impl Fn(&str) -> Option<OsString>) -> io::Result<Self> {
        let path = |name| Some(PathBuf::from(variable(name)?)).filter(|path| path.is_absolute());
        let name = file_name(address);
        let of_service = variable("STATE_DIRECTORY").and_then(|list| std::env::split_paths(&list).next());
        let (base, usual) = if let Some(directory) = of_service.filter(|path| path.is_absolute()) {
            // With `DynamicUser`, the path is a link that belongs to root.
            let directory = directory.canonicalize().unwrap_or(directory);
            (directory.clone(), directory)
        } else {
            let in_home = || Some(path("HOME").filter(|home| home.is_dir())?.join(".local/state"));
            let base = (path("XDG_STATE_HOME").or_else(in_home))
                .ok_or_else(|| io::Error::other("neither XDG_STATE_HOME nor HOME names a directory"))?
                .join("hearth-router");
            let usual = base.join(&name);
            (base, usual)
        };
        let network = fs::read_link("/proc/self/ns/net").unwrap_or_default();
        Ok(Self {
            spare: base.join(format!("{name}@{}", file_name(host))),
            user: format!("{address}\n{host}\n{}\n", network.display()),
            base,
            usual,
        })
    }

    /// The default directories that this user's routers have used on this host, whatever their addresses.
    pub(super) fn all(&self) -> Vec<PathBuf> {
        let host = self.user.lines().nth(1);
        let is_from_here = |path: &PathBuf| {
            path.symlink_metadata()
                .is_ok_and(|found| found.is_dir() && is_own(&found))
                && fs::read_to_string(path.join(USER_FILE)).is_ok_and(|user| user.lines().nth(1) == host)
        };
        let inside = paths_in(&self.base).unwrap_or_default();
        Vec::from_iter(inside.into_iter().chain([self.base.clone()]).filter(is_from_here))
    }

    /// Takes one of [`Self::all`], unless a router is using it.
    pub(super) fn take(&self, path: PathBuf) -> io::Result<Option<DefaultState>> {
        let state = DefaultState {
            reservation: Reservation::open(&path)?,
            path,
            places: self.clone(),
        };
        Ok(state.expect_free().is_ok().then_some(state))
    }

    /// The usual directory, if a start could write to it. Creates nothing.
    pub(super) fn if_writable(self) -> Option<PathBuf> {
        let there = self.usual.ancestors().find(|path| path.exists())?;
        let is_writable = there.is_dir() && rustix::fs::access(there, Access::WRITE_OK).is_ok();
        is_writable.then_some(self.usual)
    }

    /// Chooses the directory, and creates it if it is missing. `inherited` is that of the router that this one replaces.
    pub(super) fn choose(self, inherited: Option<PathBuf>) -> io::Result<DefaultState> {
        if let Some(path) = inherited {
            let inherited = Reservation::open(&path).map_err(at(&path))?;
            return Ok(DefaultState {
                path,
                reservation: inherited,
                places: self,
            });
        }
        let base = make_private(&self.base).map_err(at(&self.base))?;
        // Routers that start together choose one after the other. NFS cannot lock a directory.
        let _is_unsupported = base.lock();
        let usual = (!self.spare.exists()).then(|| self.usual.clone());
        for path in usual.into_iter().chain([self.spare.clone()]) {
            // The target of a link may be gone.
            if path.is_symlink() && !path.exists() {
                fs::remove_file(&path).map_err(at(&path))?;
            }
            let path = path.canonicalize().unwrap_or(path);
            let reserve = || {
                make_private(&path)?;
                let reservation = Reservation::open(&path)?;
                let is_ours =
                    reservation.take(&self.user)? || fs::read(path.join(USER_FILE))? == self.user.as_bytes();
                Ok(is_ours.then_some(reservation))
            };
            if let Some(reservation) = reserve().map_err(at(&path))? {
                return Ok(DefaultState {
                    path,
                    reservation,
                    places: self,
                });
            }
        }
        Err(at(&self.spare)(io::Error::other("another router uses it")))
    }
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error + use<> {
    let path = path.display().to_string();
    move |error| io::Error::new(error.kind(), format!("{path}: {error}"))
}

/// Creates and opens a directory that only this user can enter. It has keys, and decides which servers get the clients'
/// values, so one that another user has prepared is refused.
fn make_private(path: &Path) -> io::Result<File> {
    private::create_directory(path)?;
    let directory = File::open(path)?;
    let found = directory.metadata()?;
    if !is_own(&found) || !is_own(&path.symlink_metadata()?) {
        return Err(io::Error::other("it belongs to another user"));
    }
    private::tighten(&directory)?;
    Ok(directory)
}

fn is_own(found: &fs::Metadata) -> bool {
    found.uid() == rustix::process::geteuid().as_raw()
}

/// Whether `path` is this user's state directory of the router `id`. A router in another container has other files
/// under the same path.
pub(super) fn is_directory_of(path: &Path, id: &str) -> bool {
    path.is_absolute()
        && path.metadata().is_ok_and(|found| is_own(&found))
        && fs::read(path.join("router-id")).is_ok_and(|found| found == id.as_bytes())
}

/// Whether the last router in `directory` had the port or the Unix socket of this [`lasting_address`].
pub(super) fn had_port_of(directory: &Path, address: &str) -> bool {
    fn port(address: &str) -> &str {
        let tcp = address.rsplit_once('-').filter(|_| !address.starts_with("unix"));
        tcp.map_or(address, |(_ip, port)| port)
    }
    let user = fs::read_to_string(directory.join(USER_FILE)).unwrap_or_default();
    user.lines().next().map(port) == Some(port(address))
}

/// The open [`USER_FILE`].
#[derive(Debug)]
struct Reservation(File);

impl Reservation {
    fn open(directory: &Path) -> io::Result<Self> {
        let path = directory.join(USER_FILE);
        match File::options().create(true).append(true).open(&path) {
            // The pending deletes on a full or read-only disk still count.
            Err(error) if host::disk::takes_no_writes(&error) => File::open(path).map_err(|_missing| error),
            file => file,
        }
        .map(Self)
    }

    /// Returns false if another process has the directory.
    fn take(&self, user: &str) -> io::Result<bool> {
        match self.0.try_lock() {
            Ok(()) => {
                // Without the text, an early successor takes its spare directory.
                let _is_full = (self.0.set_len(0)).and_then(|()| (&self.0).write_all(user.as_bytes()));
                Ok(true)
            }
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

/// A router's default directory. No other router chooses it while this value lives.
#[derive(Debug)]
pub(crate) struct DefaultState {
    pub path: PathBuf,
    reservation: Reservation,
    places: Places,
}

impl DefaultState {
    /// Whether the saved configuration is from the file `config`. Another file's is no substitute for it.
    pub(super) fn was_started_from(&self, config: Option<&Path>) -> bool {
        fs::read(self.path.join(CONFIG_FILE)).is_ok_and(|saved| saved == path_bytes(config))
    }

    /// Fails while the previous router still uses the directory.
    pub(super) fn expect_free(&self) -> Result<(), SpoolError> {
        let path = self.path.clone();
        // A router that got this directory with `--state` holds only the lock of the pending deletes.
        let is_held = |lock: File| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock));
        match self.reservation.take(&self.places.user) {
            Ok(true) if !File::open(path.join("lock")).is_ok_and(is_held) => Ok(()),
            Ok(_) => Err(SpoolError::Locked { path }),
            Err(source) => Err(SpoolError::Io { path, source }),
        }
    }

    /// Lets the next start with the same command line find this directory, and the configuration of the file `config`.
    pub(super) fn note_start(&self, config: Option<&Path>) -> io::Result<()> {
        if !self.was_started_from(config) {
            fs::write(self.path.join(CONFIG_FILE), path_bytes(config))?;
        }
        let Places {
            base, usual, spare, ..
        } = &self.places;
        let found = if spare.exists() { spare } else { usual };
        if found.canonicalize().ok() == self.path.canonicalize().ok() {
            return Ok(());
        }
        let base = make_private(base)?;
        // A spare directory of an earlier start is older than the inherited one.
        if spare.symlink_metadata().is_ok() {
            fs::remove_dir_all(spare)?;
        }
        std::os::unix::fs::symlink(&self.path, spare)?;
        base.sync_all()
    }

    /// Removes the state of earlier routers.
    pub(super) fn clear(&self) -> io::Result<()> {
        (state_in(&self.path)?.iter()).try_for_each(|path| match path.is_dir() {
            true => fs::remove_dir_all(path),
            false => fs::remove_file(path),
        })
    }

    /// Moves the state to `directory`, which may be on another disk.
    pub(super) fn move_to(&self, directory: &Path) -> io::Result<()> {
        copy(&state_in(&self.path)?, directory)?;
        self.clear()
    }
}

/// The router's files and directories. The directory of a service, or that of `--state`, can have others.
fn state_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "debt");
    let mut paths = paths_in(directory)?;
    paths.retain(|path| {
        is_state_file(&path.file_name().unwrap_or_default().to_string_lossy())
            || !path.is_symlink() && paths_in(path).is_ok_and(|inside| inside.iter().any(is_segment))
    });
    // This file comes last, so that the next start finishes an interrupted removal or copy.
    paths.push(directory.join(control::Saved::FILE));
    Ok(paths)
}

/// Closes the state in `directory` to other users. The directory itself may be shared, as `/tmp` is, and keeps its mode.
pub(super) fn tighten(directory: &Path) {
    for path in state_in(directory).unwrap_or_default() {
        if !path.is_symlink()
            && let Ok(file) = File::open(&path)
            && let Err(error) = private::tighten(&file)
        {
            tracing::warn!(path = %path.display(), %error, "other users can read the router's state: run `chmod go=` on it");
        }
    }
}

fn paths_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect()
}

fn copy(paths: &[PathBuf], directory: &Path) -> io::Result<()> {
    private::create_directory(directory)?;
    paths.iter().try_for_each(|path| {
        let target = directory.join(path.file_name().unwrap_or_default());
        match path.is_dir() {
            true => copy(&paths_in(path)?, &target),
            false => atomic_file::replace(&target, &fs::read(path)?, Survives::PowerFailure),
        }
    })
}

/// The files of `docs/reference/stored-formats.md`, except the locks and the saved configurations.
fn is_state_file(name: &str) -> bool {
    const NAMES: &str = "doubts.json gutter.keys regions.keys database.keys router-id router-home former-ids \
                         coordinator.json coordination.store history cluster-history";
    NAMES.split(' ').any(|known| known == name)
        || (name.strip_prefix("database-")).is_some_and(|rest| rest.strip_suffix(".json").is_some())
}

fn path_bytes(config: Option<&Path>) -> Vec<u8> {
    let absolute = config.and_then(|config| std::path::absolute(config).ok());
    absolute.unwrap_or_default().into_os_string().into_encoded_bytes()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    fn places(address: &str, host: &str, (name, directory): (&str, &Path)) -> Places {
        Places::new(address, host, |asked| (asked == name).then(|| directory.into())).unwrap()
    }

    #[test]
    fn only_an_address_that_a_restart_keeps_names_a_directory() {
        for (line, expected) in [
            ("-l 10.0.0.1 -p 5", Some("10.0.0.1-5")),
            ("-l 10.0.0.1 -p 5 --tls-port 6 -s /run/r", Some("10.0.0.1-5")),
            ("-l ::1 -p off --tls-port 6", Some("__1-6")),
            ("-p 0 -s /run/r.sock", Some("unix_run_r.sock")),
            ("-p 0", None),
            ("-p 5 --embedded 1", None),
        ] {
            let options = Options::read(["router"].into_iter().chain(line.split(' '))).unwrap();
            let name = lasting_address(&options, &Inherited::default()).map(|address| file_name(&address));
            assert_eq!(name.as_deref(), expected, "{line}");
        }
    }

    #[test]
    fn the_directory_is_the_services_or_else_the_users_and_is_private() {
        for (variable, below) in [
            ("STATE_DIRECTORY", ""),
            ("XDG_STATE_HOME", "hearth-router/a-1"),
            ("HOME", ".local/state/hearth-router/a-1"),
        ] {
            let top = tempfile::tempdir().unwrap();
            fs::set_permissions(&top, Permissions::from_mode(0o755)).unwrap();
            let state = places("a-1", "web1", (variable, top.path()))
                .choose(None)
                .unwrap();
            assert_eq!(state.path, top.path().join(below));
            assert_eq!(state.path.metadata().unwrap().mode() & 0o777, 0o700);
        }
        assert!(
            Places::new("a-1", "web1", |name| (name == "HOME")
                .then(|| "/no/such/home".into()))
            .is_err()
        );
    }

    #[test]
    fn routers_with_the_same_usual_directory_keep_their_own_in_any_order() {
        for (variable, second) in [
            ("XDG_STATE_HOME", ("a-1", "web2")),
            ("STATE_DIRECTORY", ("a-2", "web1")),
        ] {
            let top = tempfile::tempdir().unwrap();
            let start = |(address, host)| {
                places(address, host, (variable, top.path()))
                    .choose(None)
                    .unwrap()
            };
            let paths = [("a-1", "web1"), second].map(start).map(|state| state.path);
            assert_ne!(paths[0], paths[1]);
            let [second, first] = [second, ("a-1", "web1")].map(start);
            assert_eq!([first.path, second.path], paths);
        }
    }

    #[test]
    fn a_router_waits_for_its_previous_process_and_finds_an_inherited_directory_again() {
        let top = tempfile::tempdir().unwrap();
        let of = |address| places(address, "web1", ("XDG_STATE_HOME", top.path()));
        let previous = of("a-1").choose(None).unwrap();
        let next = of("a-1").choose(None).unwrap();
        assert!(next.path == previous.path && next.expect_free().unwrap_err().is_retryable());
        let heir = of("a-2").choose(Some(previous.path.clone())).unwrap();
        let path = previous.path.clone();
        drop((previous, next));
        heir.note_start(None).unwrap();
        drop(heir);
        assert_eq!(of("a-2").choose(None).unwrap().path, path);
    }

    #[test]
    fn a_fresh_start_removes_only_the_routers_files() {
        let top = tempfile::tempdir().unwrap();
        let state = places("a-1", "web1", ("STATE_DIRECTORY", top.path()))
            .choose(None)
            .unwrap();
        let own = [
            "configurations.json",
            "router-id",
            "database-read.json",
            "server/00000001.debt",
        ];
        let others = ["token", "certificates/key.pem"];
        for name in own.iter().chain(&others) {
            let path = top.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        state.clear().unwrap();
        assert!(own.iter().all(|name| !top.path().join(name).exists()));
        assert!(others.iter().all(|name| top.path().join(name).exists()));
    }
}
