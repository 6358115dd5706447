//! Shared parts of the three programs: command lines, text files, amounts with units, the admin server and metrics.

pub mod amount;
pub mod arguments;
pub mod cgroup;
pub mod counter;
pub mod exposition;
mod http_failure;
pub mod listen;
pub mod logins;
pub mod mistake;
mod nearest;
pub mod number;
mod open_files;
mod print;
mod server_word;
pub mod system;
mod system_names;
pub mod text;
mod version;

pub mod histogram;
pub mod text_file;

pub mod secret_file;

mod token;

pub mod http;

pub mod admin;

/// The building blocks of the status pages.
pub use {charts, history};

pub use http_failure::HttpFailure;
pub use nearest::{did_you_mean, nearest};
pub use open_files::raise_open_files;
pub use print::print;
pub use server_word::{USE_COMMAS, looks_like_server};
pub use system_names::{ask_system, look_up, look_up_in_thread};
pub use version::version;

/// A hint to append to the error message when the program cannot listen on an address.
pub fn listening_advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "; another process uses this address: find it with `ss -lntxp` and stop it, or choose another port"
        }
        std::io::ErrorKind::AddrNotAvailable => {
            "; this machine does not have the address: choose one that `ip address` lists"
        }
        std::io::ErrorKind::PermissionDenied => {
            "; ports below 1024 need root, and a Unix socket needs write permission for its directory"
        }
        _ => "",
    }
}
