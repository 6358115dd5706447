//! Decides which servers get a request.
//!
//! | layer | content |
//! |---|---|
//! | [`engine`] | the trait of a handle, and the code that carries out its decisions |
//! | [`pool`] | the routes of one pool: hash, server, change of servers |
//! | [`state`] | what handles share between workers and keep over a reload |
//! | [`config`] | reads and checks pools and handles. It gets the table of handles as an argument |
//! | [`handles`] | one file for each handle, and their table |
//! | [`tree`] | a whole checked configuration |

pub mod engine;

pub mod pool;

pub mod state;

pub mod config;

pub mod handles;

pub mod tree;
