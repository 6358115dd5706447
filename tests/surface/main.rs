//! The public Rust items of earlier releases still exist. If one is removed, or an exhaustive type gains a field or
//! a variant, this test does not compile.

#![expect(deprecated, reason = "deprecated items must keep working")]

mod former_items;

#[rustfmt::skip]
mod items;
