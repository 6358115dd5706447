//! What Linux's `/proc` knows about processes and the machine. On other systems, and for a process that is gone, the
//! functions return nothing.

#[cfg(not(target_os = "linux"))]
mod elsewhere;
#[cfg(target_os = "linux")]
mod linux;
mod usage;

#[cfg(not(target_os = "linux"))]
pub use elsewhere::{cpu_model, cpu_nanos, memory_bytes, other_addresses, own_usage, resident_bytes};
#[cfg(target_os = "linux")]
pub use linux::{cpu_model, cpu_nanos, memory_bytes, other_addresses, own_usage, resident_bytes};
pub use usage::Usage;
