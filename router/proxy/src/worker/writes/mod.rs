//! What a router knows about its clients' writes, and what it decides about them. `worker::write_order` and
//! `worker::shedding` carry these decisions out. [`Fate`](crate::wire::fate::Fate) has the rule for each failure, and
//! [`crate::timeouts`] has the limit of each wait.
//!
//! # The ends of one `set`
//!
//! The worker enters the `set` in [`open_writes`], which all workers share, and in its [`own_writes`], by which the reply
//! finds that entry again. Usually the `set` goes straight to its server, and the reply removes both entries. Otherwise:
//!
//! | what happens | the `set` | its key |
//! |---|---|---|
//! | its client has left while the router was paused | is refused | keeps its item, because the client may have written it again elsewhere |
//! | it waits [`unparsed`] behind another write of its client | has its place among the open writes all the same | |
//! | an earlier write of the key is late, or its client has left | is a [`held_write`] until that one has ended | |
//! | that wait reaches its deadline | fails | is in doubt until the earlier write has ended, and is then deleted |
//! | it follows one of the [`shed_gets`] at an overloaded server, or the routes refuse it | is refused, and joins the [`refused_writes`] | is read by the [`clean_up`], and deleted unless the item is equal |
//! | it cannot be sent, or its server was silent during its wait | fails | gets a pending delete |
//! | it is sent, and times out | fails, once [`acks`] reports that the other routers know | gets a pending delete, and another when the `set` cannot arrive any more |
//! | it is stored while its key has a pending delete | succeeds, as one of the [`overwrites`] | needs that delete no longer |

pub(crate) mod acks;
pub(super) mod clean_up;
pub(super) mod held_write;
pub(super) mod late_deletes;
pub(super) mod open_writes;
pub(super) mod overwrites;
pub(super) mod own_writes;
pub(super) mod refused_writes;
mod shed_gets;
pub(super) mod unparsed;

/// The tables that all workers share, because any of them can get the next write of a key.
#[derive(Default)]
pub(crate) struct Tables {
    pub open: open_writes::OpenWrites,
    pub refused: refused_writes::RefusedWrites,
    pub shed_gets: shed_gets::ShedGets,
}
