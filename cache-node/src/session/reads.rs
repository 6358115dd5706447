//! The requests of a client that may only [read](crate::clients::Rights::Read). A command that is not named here is refused.

use protocol::binary::Command;
use protocol::{AdminVerb, Request};

pub(super) const REFUSAL: &[u8] =
    b"CLIENT_ERROR this port only reads; send changes to the member's port for clients\r\n";

fn first_word(args: &[u8]) -> &[u8] {
    let mut words = args.split(|byte| *byte == b' ');
    words.find(|word| !word.is_empty()).unwrap_or_default()
}

/// Routers rely on the counters, and on their own list of first hits.
fn reads_statistics(args: &[u8]) -> bool {
    !matches!(first_word(args), b"reset" | b"first_hits")
}

#[cold]
pub(super) fn has_text(request: &Request<'_>) -> bool {
    match request {
        Request::Get(get) => get.touch.is_none(),
        Request::MetaGet(get) => {
            get.touch.is_none() && get.vivify.is_none() && get.recache.is_none() && get.cas_override.is_none()
        }
        Request::Stats(args) => reads_statistics(args),
        Request::Admin(command) => matches!(
            (command.verb, first_word(command.args)),
            (AdminVerb::Watch, _) | (AdminVerb::LruCrawler, b"metadump" | b"mgdump")
        ),
        Request::Version | Request::Quit | Request::MetaNoop | Request::MetaDebug(_) => true,
        _ => false,
    }
}

#[cold]
pub(super) fn has_binary(command: &Command<'_>) -> bool {
    match command {
        Command::Stats { group } => reads_statistics(group),
        Command::Get { .. }
        | Command::Noop
        | Command::Version
        | Command::Quit
        | Command::SaslList
        | Command::SaslAuth { .. }
        | Command::SaslStep { .. } => true,
        _ => false,
    }
}
