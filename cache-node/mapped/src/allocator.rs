//! Lets the C library map each large allocation by itself (mallopt(3)).
//!
//! By default, glibc moves large allocations into its heap once it has seen one freed. Small ones then split the gaps, and
//! buffers for values of 1 MB take about twice their size. A mapping returns its memory at once, but costs page faults.

/// Applies to the whole process. Call it before any further thread allocates much.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[expect(unsafe_code, reason = "no safe library offers mallopt")]
pub fn map_large_allocations() {
    const LARGE_BYTES: libc::c_int = 256 << 10;
    // With a fixed threshold, a heap would otherwise shrink and grow again for each 128 KiB.
    const KEPT_BYTES: libc::c_int = 1 << 20;
    for (parameter, bytes) in [
        (libc::M_MMAP_THRESHOLD, LARGE_BYTES),
        (libc::M_TRIM_THRESHOLD, KEPT_BYTES),
    ] {
        // SAFETY: The call takes no pointer, and both parameters only choose where later allocations go.
        unsafe { libc::mallopt(parameter, bytes) };
    }
}

/// Other C libraries have no such setting.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
pub fn map_large_allocations() {}
