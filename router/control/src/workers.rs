//! The control loop's interface to the worker threads: it switches their configuration, and sends them
//! commands and queries.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use proxy::route::tree::Config;
use proxy::upstream::connection::AdminState;
use proxy::wire::request::Op;
use proxy::worker::{Control, WorkerHandle, config_barrier};

/// How long the router waits for a worker to report which servers a request would be routed to.
const ANSWER_MAX: Duration = Duration::from_secs(10);
/// Maximum attempts to switch all workers to a new configuration together, and the pause between attempts.
const ATTEMPTS_MAX: usize = 20;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(250);

/// Whether workers may use different configurations for a moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SwitchMode {
    /// All workers switch together at a barrier, so their clients wait for the slowest worker.
    Barrier,
    /// Each worker switches without waiting for the others. This is safe between consecutive phases of a change
    /// of servers.
    Independent,
}

#[derive(Clone, Default)]
pub struct Workers(pub Vec<WorkerHandle>);

impl Workers {
    /// Makes all workers use `config`. Returns false if one does not answer, and then none uses it.
    pub(super) async fn switch(&self, config: &Arc<Config>, mode: SwitchMode) -> bool {
        for _ in 0..ATTEMPTS_MAX {
            let slots = match mode {
                SwitchMode::Barrier => config_barrier::slots(self.0.len()),
                SwitchMode::Independent => self.0.iter().flat_map(|_| config_barrier::slots(1)).collect(),
            };
            let (answer, answers) = mpsc::unbounded_channel();
            for (worker, slot) in self.0.iter().zip(slots) {
                worker.send(Control::Configure(Arc::clone(config), slot, answer.clone()));
            }
            drop(answer);
            if all(answers).await {
                return true;
            }
            sleep(ATTEMPT_PAUSE).await;
        }
        false
    }

    /// Whether all requests that began under earlier configurations have ended.
    pub(super) async fn old_requests_ended(&self) -> bool {
        let (answer, answers) = mpsc::unbounded_channel();
        for worker in &self.0 {
            worker.send(Control::OldRequestsEnded(answer.clone()));
        }
        drop(answer);
        all(answers).await
    }

    /// Passes an operator's command for a server to every worker.
    pub(crate) fn order(&self, server: &str, order: AdminState) {
        for worker in &self.0 {
            worker.send(Control::Server(server.to_owned(), order));
        }
    }

    /// Lets one worker recover the abandoned stages in these pools.
    pub(super) fn sweep_stages(&self, pools: Vec<String>) {
        if let Some(worker) = self.0.first() {
            worker.send(Control::SweepStages(pools));
        }
    }

    /// The names of the servers that a request may reach, first choice first.
    pub async fn route(&self, op: Op, key: Vec<u8>) -> Option<Vec<String>> {
        let (answer, answered) = oneshot::channel();
        self.0.first()?.send(Control::Route(op, key, answer));
        timeout(ANSWER_MAX, answered).await.ok()?.ok()
    }
}

async fn all(mut answers: mpsc::UnboundedReceiver<bool>) -> bool {
    let mut all = true;
    while let Some(answer) = answers.recv().await {
        all &= answer;
    }
    all
}
