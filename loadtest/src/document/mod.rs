//! A TOML tree that records the source location of every key and value, for error messages. It is independent
//! of the scenario format.

pub mod diagnostic;
pub mod tree;

pub use self::diagnostic::{Diagnostic, Origin, Source};
pub use self::tree::{Entry, Node, Value};
