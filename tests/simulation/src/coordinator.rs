//! Serves the real coordination store, and the routers' answers about the coordinator's role, over simulated connections.
//!
//! Only the id of a call crosses the simulated network. That suffices to lose and delay calls and replies
//! like real ones.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use consensus::{Line, Request};
use coordination::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use decisions::role::{Claim, Holdings};
use host::simulation::{Listener, Machine, Stream, connect};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::timeout;

use control::role::{Network, Role, Unanswered};

pub(super) const PORT: u16 = 2379;
/// The timeout for a call to the coordination store. It is the same as in the real clients.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);

/// What answers the calls to a machine.
#[derive(Clone)]
pub(super) enum Host {
    Store(Arc<dyn Store>),
    Router(Arc<Role>),
}

impl Host {
    fn role(self) -> Arc<Role> {
        match self {
            Self::Router(role) => role,
            Self::Store(_) => panic!("a separate coordinator has no role"),
        }
    }
}

type Call = Box<dyn FnOnce(Host) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// The calls that routers have sent to the coordination store, indexed by the id that crosses the network.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<Mutex<Vec<Option<Call>>>>);

impl Calls {
    /// Answers calls from `host`, as long as the process lives.
    pub(super) async fn serve(self, host: Host) {
        let listener = Listener::bind(PORT);
        loop {
            host::spawn(self.clone().answer(listener.accept().await, host.clone()));
        }
    }

    async fn answer(self, mut stream: Stream, host: Host) -> Option<()> {
        loop {
            let number = stream.read_u32().await.ok()?;
            let call = self.0.lock().get_mut(number as usize)?.take()?;
            // As on an admin port, a call goes on if its caller hangs up.
            call(host.clone()).await;
            stream.write_u32(number).await.ok()?;
        }
    }

    pub(super) fn client(&self, keeper: Machine) -> Arc<dyn Store> {
        self.store(&SocketAddr::from((keeper.address(), PORT)).to_string(), None)
    }

    /// Runs `work` in the router at `address`, as a request to its admin port does.
    pub(super) async fn at_router<T: Send + 'static>(
        &self,
        address: &str,
        work: impl AsyncFnOnce(Arc<Role>) -> T + Send + 'static,
    ) -> Option<T> {
        let call = async move |host: Host| Ok(work(host.role()).await);
        self.client_of(address, None)
            .call_host(REPLY_TIMEOUT * 2, call)
            .await
            .ok()
    }

    fn client_of(&self, address: &str, term: Option<String>) -> Client {
        Client {
            calls: self.clone(),
            address: address.parse().expect("an IP address and a port"),
            term,
            idle: Mutex::default(),
        }
    }
}

#[async_trait]
impl Network for Calls {
    fn store(&self, address: &str, term: Option<String>) -> Arc<dyn Store> {
        Arc::new(self.client_of(address, term))
    }

    async fn ask(&self, address: &str, hint: Option<String>) -> Result<String, Unanswered> {
        let ask = async move |host: Host| Ok(host.role().answer(hint.as_deref()).signed);
        let answer = self
            .client_of(address, None)
            .call_host(Duration::from_secs(1), ask)
            .await;
        answer.map_err(|error| Unanswered::Failed(error.to_string()))
    }

    async fn holdings(&self, address: &str, successor: Option<Claim>) -> Result<Holdings, String> {
        let timeout = REPLY_TIMEOUT * if successor.is_some() { 4 } else { 1 };
        let ask = async move |host: Host| Ok(host.role().holdings(successor).await);
        let answer = self.client_of(address, None).call_host(timeout, ask).await;
        answer.map_err(|error| error.to_string())?
    }

    fn line(&self, address: &str) -> Box<dyn Line> {
        Box::new(self.client_of(address, None))
    }
}

#[async_trait]
impl Line for Client {
    async fn send(&self, request: String, timeout: Duration) -> Result<String, String> {
        let request = Request::parse(request.as_bytes())?;
        let ask = async move |host: Host| Ok(host.role().answer_voter(request).await);
        (self.call_host(timeout, ask).await).map_err(|error| error.to_string())
    }
}

struct Client {
    calls: Calls,
    address: SocketAddr,
    term: Option<String>,
    idle: Mutex<Vec<Stream>>,
}

impl Client {
    async fn call<T: Send + 'static>(
        &self,
        timeout: Duration,
        call: impl AsyncFnOnce(Arc<dyn Store>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let term = self.term.clone();
        let at_store = async move |host| match host {
            Host::Store(store) => call(store).await,
            Host::Router(role) => call(role.served(term)).await,
        };
        self.call_host(timeout, at_store).await
    }

    async fn call_host<T: Send + 'static>(
        &self,
        time_limit: Duration,
        call: impl AsyncFnOnce(Host) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (answer, mut answered) = oneshot::channel();
        let call: Call = Box::new(|host| Box::pin(async { drop(answer.send(call(host).await)) }));
        let number = {
            let mut calls = self.calls.0.lock();
            calls.push(Some(call));
            u32::try_from(calls.len() - 1).expect("a simulation is short")
        };
        let exchange = async {
            let idle = self.idle.lock().pop();
            let mut stream = match idle {
                Some(stream) => stream,
                None => connect(self.address).await?,
            };
            stream.write_u32(number).await?;
            stream.read_u32().await?;
            self.idle.lock().push(stream);
            Ok::<_, std::io::Error>(())
        };
        let exchanged = timeout(time_limit, exchange).await;
        if let Err(error) = exchanged.unwrap_or_else(|elapsed| Err(elapsed.into())) {
            self.idle.lock().clear();
            return Err(StoreError::Unreachable(error.to_string()));
        }
        answered.try_recv().expect("the reply follows the answer")
    }
}

#[async_trait]
impl Store for Client {
    async fn read(&self, prefix: &str) -> Result<Snapshot, StoreError> {
        let prefix = prefix.to_owned();
        self.call(REPLY_TIMEOUT, async move |store| store.read(&prefix).await)
            .await
    }

    async fn swap(&self, swap: Swap) -> Result<Swapped, StoreError> {
        self.call(REPLY_TIMEOUT, async move |store| store.swap(swap).await)
            .await
    }

    async fn watch(&self, prefix: &str, since: Revision) -> Result<(), StoreError> {
        let prefix = prefix.to_owned();
        let timeout = WATCH_MAX + REPLY_TIMEOUT;
        self.call(timeout, async move |store| store.watch(&prefix, since).await)
            .await
    }

    async fn open_session(&self, ttl: Duration) -> Result<SessionId, StoreError> {
        self.call(REPLY_TIMEOUT, async move |store| store.open_session(ttl).await)
            .await
    }

    async fn renew(&self, session: SessionId) -> Result<(), StoreError> {
        self.call(REPLY_TIMEOUT, async move |store| store.renew(session).await)
            .await
    }
}
