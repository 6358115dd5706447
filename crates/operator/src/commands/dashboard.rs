//! `hearth dashboard`

use admin_api::member::Ticket;
use serde_json::json;

use crate::session::{Failure, Session, read};
use crate::text::paragraph;

const DAY_SECONDS: u64 = 24 * 3600;

pub(super) fn dashboard(session: &Session) -> Result<(), Failure> {
    // A separate router shows its dashboard to all who reach it.
    if let Err(Failure::Failed(_no_member)) = session.get("/member") {
        let url = format!("http://{}/", session.address);
        session.result(&json!({"url": url}), &format!("{url}\n"));
        return Ok(());
    }
    let answer = session.post("/member/ticket", &json!({}))?;
    let Ticket { url, valid_seconds } = read(&answer)?;
    session.result(&answer, &format!("{url}\n"));
    let terms = format!(
        "Whoever has this address can read the dashboard, with masked keys, for {} days or until the token is rotated.",
        valid_seconds / DAY_SECONDS
    );
    session.remark(&paragraph("", &terms));
    Ok(())
}
