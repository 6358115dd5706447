//! `hearth install` and `hearth uninstall`, which run a member as the systemd service of the packages.

mod environment;
mod machine;
mod member;
mod tool;

mod account;
mod files;
mod systemd;

mod check;

mod remove;
mod set_up;

pub(crate) use remove::{Uninstall, uninstall};
pub(crate) use set_up::install;
