//! The public Rust items of earlier releases still exist. If one is removed, this test does not compile.

#![expect(deprecated, reason = "deprecated items must keep working")]

mod former_items;

#[rustfmt::skip]
mod items;
