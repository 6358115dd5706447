//! Pools in which each key has several owners: `--copies`, `--replicated` and zones.

mod expiry;
mod in_use;
mod keys;
mod kubernetes;
mod leaving;
mod locks;
mod number;
mod one_server;
mod pool;
mod popular;
mod races;
mod refill;
mod settings;
mod traffic;
mod zones;

use tests::process::Program;

/// Runs `check` with stock memcached, if it is installed.
fn with_memcached(check: impl FnOnce(Program)) {
    match Program::Memcached.locate() {
        Ok(_) => check(Program::Memcached),
        Err(reason) => crate::skipped("copies on memcached", &reason),
    }
}
