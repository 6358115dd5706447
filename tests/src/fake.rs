//! A scripted fake server that records its requests. It produces behaviour that a real server cannot be made
//! to show on demand.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    thread,
};

/// A running fake server. It runs until the test process exits.
pub struct FakeServer {
    addr: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
    connections: Arc<AtomicUsize>,
}

impl FakeServer {
    /// Starts a server that calls `answer` for each request line. It replies to `version`, the router's
    /// health probe, by itself.
    #[track_caller]
    pub fn start(
        answer: impl Fn(&str, &mut TcpStream) -> std::io::Result<()> + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let fake = Self {
            addr: listener.local_addr().expect("a bound address"),
            asked: Arc::default(),
            connections: Arc::default(),
        };
        let (asked, connections) = (Arc::clone(&fake.asked), Arc::clone(&fake.connections));
        let answer = Arc::new(answer);
        thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                connections.fetch_add(1, Ordering::Relaxed);
                let (asked, answer) = (Arc::clone(&asked), Arc::clone(&answer));
                thread::spawn(move || {
                    let lines = BufReader::new(stream.try_clone().expect("another handle")).lines();
                    for line in lines.map_while(Result::ok) {
                        let answered = if line == "version" {
                            stream.write_all(b"VERSION 1.6.40\r\n")
                        } else {
                            asked
                                .lock()
                                .unwrap_or_else(PoisonError::into_inner)
                                .push(line.clone());
                            answer(&line, &mut stream)
                        };
                        if answered.is_err() {
                            return;
                        }
                    }
                });
            }
        });
        fake
    }

    /// The server's listening address.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The request lines received so far, except `version`.
    pub fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The number of connections accepted so far.
    pub fn connections(&self) -> usize {
        self.connections.load(Ordering::Relaxed)
    }
}
