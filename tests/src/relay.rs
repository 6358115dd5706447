//! Lets a test act at the moment when a certain request or reply is on its way.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

/// Shows `passes` what each numbered connection to `server` carries, in both directions. False closes the connection.
pub fn relay(
    server: SocketAddr,
    passes: impl Fn(usize, &str) -> bool + Clone + Send + 'static,
) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound address");
    thread::spawn(move || {
        for (number, near) in listener.incoming().map_while(Result::ok).enumerate() {
            let Ok(far) = TcpStream::connect(server) else {
                return;
            };
            for ends in [[&near, &far], [&far, &near]] {
                let [mut from, mut to] = ends.map(|end| end.try_clone().expect("another handle"));
                let passes = passes.clone();
                thread::spawn(move || {
                    let mut bytes = [0; 8192];
                    while let Ok(len @ 1..) = from.read(&mut bytes)
                        && passes(number, &String::from_utf8_lossy(&bytes[..len]))
                        && to.write_all(&bytes[..len]).is_ok()
                    {}
                    let _ = [from, to].map(|end| end.shutdown(Shutdown::Both));
                });
            }
        }
    });
    address
}
