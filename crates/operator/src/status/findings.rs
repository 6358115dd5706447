//! What `hearth status --json` and the dashboard add to the facts of `GET /cluster/checks`.

use admin_api::checks::Overview;
use serde_json::{Value, json};

use super::held::Held;
use super::machines::machines;
use super::problems::{notes, problems};
use super::readiness::{Readiness, safe_to_stop};

/// The fields and their values. Only a cluster of members has `machines`, `held` and `may_stop`.
#[must_use]
pub fn findings(cluster: &Overview) -> Vec<(&'static str, Value)> {
    let mut fields = vec![
        ("problems", json!(problems(cluster))),
        ("notes", json!(notes(cluster))),
    ];
    if let Some(machines) = machines(cluster) {
        let (answer, reasons) = match safe_to_stop(cluster) {
            Readiness::Ready => ("yes", Vec::new()),
            Readiness::NotYet(reasons) => ("not_yet", reasons),
            Readiness::Never(reasons) => ("no", reasons),
        };
        fields.extend([
            ("machines", json!(machines)),
            ("held", json!(Held::of(cluster))),
            ("may_stop", json!({"answer": answer, "reasons": reasons})),
        ]);
    }
    fields
}
