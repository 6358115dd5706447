//! Cargo requires a target. Only the dependencies of this package matter, as `Cargo.toml` explains.
