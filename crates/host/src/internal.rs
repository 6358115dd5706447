//! Items for Hearth's other crates. They can change in any release.

/// A text that changes whenever the machine starts. `None` if the kernel does not provide one.
pub fn boot_id() -> Option<String> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_running() {
        return Some(crate::simulation::power_failures().to_string());
    }
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}
