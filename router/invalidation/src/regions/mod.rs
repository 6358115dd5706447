//! Deletes for other regions. The routers of another region are no servers of this cluster: they get no reads, no
//! notices and no commands for all servers, and any one of them can take a delete.
//!
//! ```text
//! worker     queues the delete                the client's reply waits until it is saved or confirmed
//! link       sends it to one of the routers   after a failure again, to the next one
//! link       reads the confirmation           the delete leaves the queue and the file
//! ```

mod link;
pub(crate) mod outbox;
mod queue;
mod sender;
mod spelling;
