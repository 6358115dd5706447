//! Ports that stay free while a test restarts their program.
//!
//! The system gives a port from its own range to any other socket as soon as the port is closed. These ports
//! lie below that range (32768 and up on Linux). A test process locks a block of them until it ends, and hands
//! out each port once. So tests may run as threads (`cargo test`) or as processes (`cargo nextest`).

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Mutex;

const FIRST_PORT: u16 = 12_000;
const BLOCK_PORTS: u16 = 50;
const BLOCKS: u16 = 400;

/// The ports that belong to one test process.
struct Reserved {
    /// A locked file for each reserved block of ports. The system unlocks them when the process ends.
    locks: Vec<File>,
    /// The ports of the newest block that are not yet handed out.
    left: Range<u16>,
}

impl Reserved {
    const NONE: Self = Self {
        locks: Vec::new(),
        left: 0..0,
    };

    fn next_port(&mut self) -> u16 {
        loop {
            // Test a port by connecting to it, not by binding it. A bound socket could leak into a child
            // process that another thread is starting, and block the port.
            let is_free = |port: &u16| TcpStream::connect((Ipv4Addr::LOCALHOST, *port)).is_err();
            match self.left.find(is_free) {
                Some(port) => return port,
                None => self.lock_a_block(),
            }
        }
    }

    fn lock_a_block(&mut self) {
        let user = rustix::process::geteuid().as_raw();
        let directory = std::env::temp_dir().join(format!("hearth-test-ports-{user}"));
        fs::create_dir_all(&directory).expect("a folder for the locks");
        // Begin at a random block of ports, so that a test seldom gets the ports of the test before it.
        let start = rand::random_range(0..BLOCKS);
        let mut blocks = (0..BLOCKS).map(|step| FIRST_PORT + (start + step) % BLOCKS * BLOCK_PORTS);
        let locked = blocks.find_map(|first| {
            let file = File::create(directory.join(first.to_string())).expect("a lock file");
            file.try_lock().is_ok().then_some((first, file))
        });
        let (first, lock) = locked.expect("a free block of ports");
        self.locks.push(lock);
        self.left = first..first + BLOCK_PORTS;
    }
}

/// A TCP port of 127.0.0.1 on which no program listens, and which no other test gets.
pub fn unused() -> u16 {
    static RESERVED: Mutex<Reserved> = Mutex::new(Reserved::NONE);
    RESERVED.lock().expect("no holder panics").next_port()
}

/// The loopback address with an [`unused`] port.
pub fn unused_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, unused()).into()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Reserved;

    /// The test simulates 100 processes that each reserve a block of ports. Without file locks, two of them
    /// would almost surely choose the same block.
    #[test]
    fn processes_never_get_the_same_port() {
        let mut processes = [Reserved::NONE; 100];
        processes.iter_mut().for_each(Reserved::lock_a_block);
        let blocks: BTreeSet<u16> = processes.iter().map(|process| process.left.start).collect();
        assert_eq!(blocks.len(), processes.len());
    }
}
