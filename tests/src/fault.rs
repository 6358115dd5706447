//! A proxy between two of our processes that can hold bytes back, cut connections and refuse new ones.

use std::{
    collections::BTreeMap,
    io::{Read, Write},
    net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering},
    },
    thread,
    time::Duration,
};

use crate::{clock::pause, sockets::Socket};

/// What the proxy does to traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Fault {
    /// Forward traffic normally.
    None = 0,
    /// Keep connections open but forward nothing, like a frozen host.
    Stall = 1,
    /// Close all connections, including new ones, like a crashed process behind a load balancer.
    Cut = 2,
    /// Hold back what the clients send, and forward the replies.
    StallRequests = 3,
    /// Forward what the clients send, and hold back the replies.
    StallReplies = 4,
    /// Delay all bytes by [`LAG`].
    Lag = 5,
    /// Hold back requests for a key list, like a memcached with very many keys.
    StallKeyLists = 6,
}

impl Fault {
    fn from_code(code: u8) -> Self {
        match code {
            1 => Self::Stall,
            2 => Self::Cut,
            3 => Self::StallRequests,
            4 => Self::StallReplies,
            5 => Self::Lag,
            6 => Self::StallKeyLists,
            _ => Self::None,
        }
    }
}

/// A round trip with this delay takes about as long as the tests' routers wait.
pub const LAG: Duration = Duration::from_millis(140);
/// The value of `until_cut` when no cut is scheduled.
const WHOLE: usize = usize::MAX;

#[derive(Debug)]
struct Shared {
    faults: Mutex<Faults>,
    /// For each [`Side`], the number of bytes to forward before cutting one connection.
    until_cut: [AtomicUsize; 2],
    over: AtomicBool,
}

/// The faults that apply to open and future connections.
#[derive(Debug)]
struct Faults {
    of_all: Fault,
    of_process: BTreeMap<u32, Fault>,
    open: Vec<Link>,
}

impl Faults {
    fn of(&self, client: &TcpStream) -> Fault {
        let mut single = self.of_process.iter();
        let single = single.find(|(process, _)| is_of(client, **process));
        single.map_or(self.of_all, |(_, fault)| *fault)
    }
}

/// A client's connection to the proxy, paired with the proxy's connection to the server.
#[derive(Debug)]
struct Link {
    client: TcpStream,
    server: TcpStream,
    fault: Arc<AtomicU8>,
}

impl Link {
    fn suffer(&self, fault: Fault) {
        self.fault.store(fault as u8, Ordering::SeqCst);
        if fault == Fault::Cut {
            let _ = self.client.shutdown(Shutdown::Both);
            let _ = self.server.shutdown(Shutdown::Both);
        }
    }
}

/// Whether `process` opened this connection.
fn is_of(client: &TcpStream, process: u32) -> bool {
    let (Ok(ours), Ok(theirs)) = (client.local_addr(), client.peer_addr()) else {
        return false;
    };
    Socket::find(theirs, ours).is_some_and(|socket| socket.is_of(process))
}

impl Shared {
    const fn new() -> Self {
        Self {
            faults: Mutex::new(Faults {
                of_all: Fault::None,
                of_process: BTreeMap::new(),
                open: Vec::new(),
            }),
            until_cut: [AtomicUsize::new(WHOLE), AtomicUsize::new(WHOLE)],
            over: AtomicBool::new(false),
        }
    }

    /// If the scheduled cut falls within the next `count` bytes from `side`, returns how many of them to
    /// forward first.
    fn cut_within(&self, side: Side, count: usize) -> Option<usize> {
        let mut cut = None;
        let _ = self.until_cut[side as usize].try_update(Ordering::SeqCst, Ordering::SeqCst, |left| {
            cut = (left < count).then_some(left);
            match left {
                WHOLE => None,
                left if left < count => Some(WHOLE),
                left => Some(left - count),
            }
        });
        cut
    }
}

/// A running proxy; it ends when this is dropped.
#[derive(Debug)]
pub struct FaultProxy {
    addr: SocketAddr,
    shared: Arc<Shared>,
}

impl FaultProxy {
    /// Listens on a free port and passes every connection on to `upstream`.
    #[track_caller]
    pub fn start(upstream: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let addr = listener.local_addr().expect("a bound address");
        let shared = Arc::new(Shared::new());
        let accepting = Arc::clone(&shared);
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                if accepting.over.load(Ordering::SeqCst) {
                    return;
                }
                join(&accepting, client, upstream);
            }
        });
        Self { addr, shared }
    }

    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Applies a fault to all connections.
    pub fn set(&self, fault: Fault) {
        let mut faults = self.shared.faults.lock().expect("no holder panics");
        faults.of_all = fault;
        faults.of_process = BTreeMap::new();
        faults.open.iter().for_each(|link| link.suffer(fault));
    }

    /// Stalls the open connections but not new ones, like a firewall that has dropped its connection state.
    pub fn forget_open(&self) {
        let faults = self.shared.faults.lock().expect("no holder panics");
        faults.open.iter().for_each(|link| link.suffer(Fault::Stall));
    }

    /// Applies a fault only to the connections of one process.
    pub fn set_of(&self, process: u32, fault: Fault) {
        let mut faults = self.shared.faults.lock().expect("no holder panics");
        faults.of_process.insert(process, fault);
        let its = faults.open.iter().filter(|link| is_of(&link.client, process));
        its.for_each(|link| link.suffer(fault));
    }

    /// Schedules one cut. After `side` has sent `bytes` more bytes in total, the connection that exceeds the
    /// count is closed.
    pub fn cut_after(&self, side: Side, bytes: usize) {
        self.shared.until_cut[side as usize].store(bytes, Ordering::SeqCst);
    }

    /// Whether all scheduled cuts have happened.
    pub fn has_cut(&self) -> bool {
        let sides = self.shared.until_cut.iter();
        sides
            .map(|left| left.load(Ordering::SeqCst))
            .all(|left| left == WHOLE)
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shared.over.store(true, Ordering::SeqCst);
        self.set(Fault::Cut);
        // Wake the accept loop so that it notices the shutdown.
        let _ = TcpStream::connect(self.addr);
    }
}

/// Copies both ways between `client` and a new connection to `upstream`, in two threads.
fn join(shared: &Arc<Shared>, client: TcpStream, upstream: SocketAddr) {
    let Ok(server) = TcpStream::connect(upstream) else {
        return;
    };
    let _ = (client.set_nodelay(true), server.set_nodelay(true));
    let clones = || Some((client.try_clone().ok()?, server.try_clone().ok()?));
    let (Some(one), Some(two)) = (clones(), clones()) else {
        return;
    };
    let mut faults = shared.faults.lock().expect("no holder panics");
    let now = faults.of(&client);
    if now == Fault::Cut {
        return;
    }
    let fault = Arc::new(AtomicU8::new(now as u8));
    // Forget the connections whose forwarding threads have exited.
    faults.open.retain(|link| Arc::strong_count(&link.fault) > 1);
    faults.open.push(Link {
        client,
        server,
        fault: Arc::clone(&fault),
    });
    drop(faults);
    for (from, to, side) in [(one.0, one.1, Side::Client), (two.1, two.0, Side::Server)] {
        let (shared, fault) = (Arc::clone(shared), Arc::clone(&fault));
        thread::spawn(move || copy(&shared, &fault, (from, to), side));
    }
}

/// The side of a proxied connection that sends the data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Server,
}

fn copy(shared: &Shared, fault: &AtomicU8, (mut from, mut to): (TcpStream, TcpStream), side: Side) {
    let fault = || Fault::from_code(fault.load(Ordering::SeqCst));
    let is_stalled = |bytes: &[u8]| {
        fault() == Fault::StallKeyLists && bytes.starts_with(b"lru_crawler")
            || matches!(
                (fault(), side),
                (Fault::Stall, _)
                    | (Fault::StallRequests, Side::Client)
                    | (Fault::StallReplies, Side::Server)
            )
    };
    let mut chunk = vec![0; 64 * 1024];
    while let Ok(count @ 1..) = from.read(&mut chunk) {
        if fault() == Fault::Lag {
            pause(LAG);
        }
        while is_stalled(&chunk[..count]) && !shared.over.load(Ordering::SeqCst) {
            pause(Duration::from_millis(5));
        }
        let cut = shared.cut_within(side, count);
        let passing = chunk.get(..cut.unwrap_or(count)).unwrap_or_default();
        if to.write_all(passing).is_err() || cut.is_some() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
