//! Serves the real coordination store over simulated connections.
//!
//! Only the id of a call crosses the simulated network. That suffices to lose and delay calls and replies
//! like real ones.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use coordination::store::{Revision, SessionId, Snapshot, Store, StoreError, Swap, Swapped, WATCH_MAX};
use host::simulation::{Listener, Machine, Stream, connect};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::oneshot;
use tokio::time::timeout;

const PORT: u16 = 2379;
/// The timeout for a call to the coordination store. It is the same as in the real clients.
const REPLY_TIMEOUT: Duration = Duration::from_millis(1500);

type Call = Box<dyn FnOnce(Arc<dyn Store>) -> Pin<Box<dyn Future<Output = ()>>> + Send>;

/// The calls that routers have sent to the coordination store, indexed by the id that crosses the network.
#[derive(Clone, Default)]
pub(super) struct Calls(Arc<Mutex<Vec<Option<Call>>>>);

impl Calls {
    /// Answers calls from `store`, as long as the process lives.
    pub(super) async fn serve(self, store: Arc<dyn Store>) {
        let listener = Listener::bind(PORT);
        loop {
            host::spawn(self.clone().answer(listener.accept().await, Arc::clone(&store)));
        }
    }

    async fn answer(self, mut stream: Stream, store: Arc<dyn Store>) -> Option<()> {
        loop {
            let number = stream.read_u32().await.ok()?;
            let call = self.0.lock().get_mut(number as usize)?.take()?;
            call(Arc::clone(&store)).await;
            stream.write_u32(number).await.ok()?;
        }
    }

    pub(super) fn client(&self, keeper: Machine) -> Arc<dyn Store> {
        Arc::new(Client {
            calls: self.clone(),
            address: (keeper.address(), PORT).into(),
            idle: Mutex::default(),
        })
    }
}

struct Client {
    calls: Calls,
    address: SocketAddr,
    idle: Mutex<Vec<Stream>>,
}

impl Client {
    async fn call<T: Send + 'static>(
        &self,
        patience: Duration,
        call: impl AsyncFnOnce(Arc<dyn Store>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (answer, mut answered) = oneshot::channel();
        let call: Call = Box::new(|store| Box::pin(async { drop(answer.send(call(store).await)) }));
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
        let exchanged = timeout(patience, exchange).await;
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
        let (prefix, patience) = (prefix.to_owned(), WATCH_MAX + REPLY_TIMEOUT);
        self.call(patience, async move |store| store.watch(&prefix, since).await)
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
