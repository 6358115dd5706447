//! Asks a running cluster for the figures of its pool, for `forecast`, `resize` and `record`.

use std::path::PathBuf;

use admin_api::forecast::{Forecast, Pool};
use service::admin::Token;

const HEADING: &str = "A running cluster";

#[derive(Debug, Clone, Default, clap::Args)]
pub(super) struct RunningArgs {
    /// Admin address of any member or router. Example: --router 10.0.0.1:9311 [default: HEARTH_ROUTER, or 127.0.0.1:9311]
    #[arg(long, value_name = "HOST:PORT", help_heading = HEADING)]
    pub(super) router: Option<String>,
    /// File with its admin token. Example: --admin-token token [default: HEARTH_ADMIN_TOKEN_FILE, or /etc/hearth/admin-token]
    #[arg(long, value_name = "FILE", help_heading = HEADING)]
    admin_token: Option<PathBuf>,
    /// Pool, if the router has several. Example: --pool sessions
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    pool: Option<String>,
}

impl RunningArgs {
    fn token_file(&self) -> Option<PathBuf> {
        (self.admin_token.clone()).or_else(|| std::env::var_os("HEARTH_ADMIN_TOKEN_FILE").map(PathBuf::from))
    }

    /// The token that opens the servers of members, if one is named or found.
    pub(super) fn token(&self) -> Result<Option<Token>, String> {
        let named = self.token_file().map(|file| Token::new(&file)).transpose();
        Ok(named.map_err(|why| why.to_string())?.or_else(Token::usual))
    }

    /// Returns the pool with its figures, or why there are none. `otherwise` says what the command can do without a
    /// cluster.
    pub(super) fn ask(&self, otherwise: &str) -> Result<Pool, String> {
        let mut pool = self.pool(otherwise)?;
        pool.missing.take().map_or(Ok(pool), Err)
    }

    /// Returns the pool, which has its servers even if it has no figures.
    pub(super) fn pool(&self, otherwise: &str) -> Result<Pool, String> {
        let router = self
            .router
            .clone()
            .or_else(|| std::env::var("HEARTH_ROUTER").ok());
        let answer = operator::get(router, self.token_file(), "/cluster/forecast");
        let answer = answer.map_err(|why| format!("{why}. {otherwise}"))?;
        let mut pools = serde_json::from_value::<Forecast>(answer)
            .unwrap_or_default()
            .pools;
        let names = Vec::from_iter(pools.iter().map(|pool| pool.name.as_str())).join(", ");
        pools.retain(|pool| self.pool.as_ref().is_none_or(|name| *name == pool.name));
        match (pools.pop(), pools.len()) {
            (Some(pool), 0) => Ok(pool),
            _ if names.is_empty() => {
                Err("the cluster has no servers yet. `hearth status` says why".to_owned())
            }
            _ => Err(format!("name one of the pools with --pool: {names}")),
        }
    }
}
