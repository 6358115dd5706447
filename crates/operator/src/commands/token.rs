//! `hearth token`

use std::io::{self, Read as _};

use service::admin::{Holder, Token, TokenError};

use crate::args::TokenArgs;
use crate::session::Failure;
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
    if args.new || !file.try_exists().map_err(failed)? {
        (cluster_link::new_token().and_then(|secret| token_file::save(file, &secret))).map_err(failed)?;
    }
    if args.new {
        return Ok(());
    }
    match Token::of(Holder::Member, file).and_then(|token| token.secret()) {
        Ok(secret) => {
            service::print(&format!("{secret}\n")).map_err(|error| Failure::Failed(error.to_string()))
        }
        Err(TokenError::File { source, .. }) => Err(failed(source)),
        Err(unfit) => Err(Failure::Input(unfit.to_string())),
    }
}
