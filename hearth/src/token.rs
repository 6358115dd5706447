//! Finds the token of a member, and decides who may read its dashboard without one.

use std::path::Path;

use atomic_file::Survives;
use service::admin::{Audience, Holder, OWN_TOKEN, Token, USUAL_TOKEN};

use crate::options::Options;

/// Set to `any`, it lets all machines read the dashboard, as a container's published port needs.
const CLIENTS_VARIABLE: &str = "HEARTH_ADMIN_CLIENTS";

/// The token of `--admin-token`, or the usual one. `None` for a lone member that has neither.
pub(crate) fn shared(options: &Options) -> Result<Option<Token>, String> {
    if let Some(file) = &options.admin_token {
        let token = Token::of(Holder::Member, file);
        return token.map(Some).map_err(|why| format!("--admin-token: {why}"));
    }
    match Token::of(Holder::Member, Path::new(USUAL_TOKEN)) {
        Ok(token) => Ok(Some(token)),
        Err(_none) if options.join().is_empty() => Ok(None),
        Err(why) => Err(format!(
            "--join needs the same token on all machines, but {why}. As root, run \
             `hearth token | ssh OTHER hearth token --set` for each other machine, or give --admin-token FILE"
        )),
    }
}

/// The token in the `state` directory of a lone member. It keeps the other users of the machine from stopping the member.
pub(crate) fn own(state: &Path) -> Result<Token, String> {
    let file = state.join(OWN_TOKEN);
    if let Ok(token) = Token::of(Holder::Member, &file) {
        return Ok(token);
    }
    cluster_link::new_token()
        .and_then(|token| atomic_file::replace(&file, token.as_bytes(), Survives::PowerFailure))
        .map_err(|error| format!("cannot write to the state directory {}: {error}", state.display()))?;
    Token::of(Holder::Member, &file).map_err(|why| why.to_string())
}

pub(crate) fn audience() -> Result<Audience, String> {
    match std::env::var_os(CLIENTS_VARIABLE) {
        None => Ok(Audience::OwnMachine),
        Some(value) if value == "any" => Ok(Audience::AnyMachine),
        Some(value) => Err(format!("{CLIENTS_VARIABLE} can only be `any`, and not {value:?}")),
    }
}
