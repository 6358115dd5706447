//! Keeps reading the replies to `add` requests that have timed out. Only its reply can show that an `add` has stored
//! nothing. Without that reply the router deletes the key, and with it another client's lock.

use std::sync::{Arc, Weak};
use std::time::Duration;

use servers::clock::Micros;
use socket2::SockRef;

use crate::net::socket::Socket;
use crate::timeouts::LATE_ADD_TIMEOUTS;

/// How long a closing connection may outlast a full receive buffer of its server.
const UNREAD_MAX: Duration = Duration::from_secs(60);

/// A closing connection that owes such a reply. It counts until this is dropped.
pub(super) struct Owing {
    #[cfg_attr(not(target_os = "linux"), expect(dead_code))]
    socket: Option<socket2::Socket>,
    since: Micros,
}

/// The late adds of one worker at one server.
#[derive(Default)]
pub(super) struct LateAdds {
    closing: Vec<Weak<Owing>>,
    pub newest_sent_at: Micros,
}

impl LateAdds {
    /// Notes that `socket`, which has had unanswered requests `since` this time, is about to be closed.
    pub(super) fn keep(&mut self, socket: &Socket, since: Micros) -> Arc<Owing> {
        let socket = socket
            .tcp()
            .and_then(|stream| SockRef::from(stream).try_clone().ok());
        let owing = Arc::new(Owing { socket, since });
        self.closing.retain(|owing| owing.strong_count() > 0);
        self.closing.push(Arc::downgrade(&owing));
        owing
    }

    pub(super) fn has_closing(&self) -> bool {
        self.closing.iter().any(|owing| owing.strong_count() > 0)
    }

    pub(super) fn are_recent(&self, timeout: Duration, now: Micros) -> bool {
        now < self
            .newest_sent_at
            .after(timeout.saturating_mul(LATE_ADD_TIMEOUTS))
    }

    /// Gives the closing connections the time `more`, because the server's machine has just accepted a new one.
    /// `TCP_USER_TIMEOUT` is meant for a peer that acknowledges nothing, but it also fires at a full receive buffer.
    pub(super) fn extend(&self, more: Duration, now: Micros) {
        for owing in self.closing.iter().filter_map(Weak::upgrade) {
            #[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
            let timeout = Duration::from_micros(now.0.saturating_sub(owing.since.0)).min(UNREAD_MAX) + more;
            #[cfg(target_os = "linux")]
            if let Some(socket) = &owing.socket {
                // If this fails, the connection ends as it would have, and the keys are deleted.
                let _ = socket.set_tcp_user_timeout(Some(timeout));
            }
        }
    }
}
