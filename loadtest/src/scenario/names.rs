//! Which names a scenario may give to its phases and workloads.

/// The words of threshold expressions.
const WORDS: [&str; 8] = ["and", "never", "true", "false", "abs", "min", "max", "predicted"];

/// Whether expressions can use this as the name of a phase or a workload.
pub(super) fn is_free_name(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    name.chars().all(is_letter)
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !WORDS.contains(&name)
}
