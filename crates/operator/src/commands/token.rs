//! `hearth token`

use std::io::{self, Read as _};

use service::admin::{Holder, Token, TokenError, USUAL_TOKEN};

use crate::args::TokenArgs;
use crate::session::{Failure, USUAL_ROUTER, token_of_lone_member};
use crate::text::paragraph;
use crate::token_file;

/// More than any token has, so that a wrong input is refused and not cut.
const INPUT_MAX_BYTES: u64 = 8192;

pub(super) fn token(args: &TokenArgs) -> Result<(), Failure> {
    let file = &args.admin_token;
    let failed = |error: io::Error| {
        let name = service::secret_file::name(file);
        Failure::Failed(format!(
            "{name}: {error}. Run this as root, or name another file with --admin-token"
        ))
    };
    if args.set {
        let input = io::read_to_string(io::stdin().take(INPUT_MAX_BYTES));
        let input = input.map_err(|error| Failure::Input(format!("the standard input: {error}")))?;
        let secret = Holder::Member.check(&input, "the standard input".as_ref());
        let secret = secret.map_err(|why| Failure::Input(why.to_string()))?;
        return token_file::save(file, secret).map_err(failed);
    }
    let create = || cluster_link::new_token().and_then(|secret| token_file::save(file, &secret));
    if args.new {
        return create().map_err(failed);
    }
    let read = || Token::of(Holder::Member, file).and_then(|token| token.secret());
    let shared = match file
        .try_exists()
        .and_then(|exists| if exists { Ok(()) } else { create() })
    {
        Ok(()) => read().map_err(|error| match error {
            TokenError::File { source, .. } => failed(source),
            unfit @ TokenError::Unfit { .. } => Failure::Input(unfit.to_string()),
        }),
        Err(error) => Err(failed(error)),
    };
    // Any user's program can claim to be a lone member, so its token never becomes that of a cluster.
    let is_usual = file.as_os_str() == USUAL_TOKEN;
    let lone = is_usual.then(|| token_of_lone_member(USUAL_ROUTER)).flatten();
    let secret = match (shared, lone) {
        (Ok(secret), Some(lone)) if lone.file() != file => {
            let note = format!(
                "Until it restarts, the lone member here has its own token, in {:?}.",
                lone.file()
            );
            eprint!("{}", paragraph("Note: ", &note));
            secret
        }
        (Err(Failure::Failed(why)), Some(lone)) => lone.secret().map_err(|_gone| Failure::Failed(why))?,
        (shared, _) => shared?,
    };
    service::print(&format!("{secret}\n")).map_err(|error| Failure::Failed(error.to_string()))
}
