//! Tells one start of the machine from another.

/// A text that changes whenever the machine starts. `None` if the kernel does not provide one.
pub fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}
