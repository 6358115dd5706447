//! Tests the status pages, which must show an operator what happened and why.

#![cfg(test)]

mod browser;
mod incident;
mod node;
mod past;
mod router;
