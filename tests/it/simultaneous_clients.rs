//! A router serves clients that are ready at the same moment in batches, with io_uring where the system allows it.
//! The router is frozen while the clients send, so that it finds them all ready.

use rustix::process::Signal;
use tests::{
    client::Client,
    process::{Process, Program},
};

/// The most bytes that a batch reads from one client.
const BATCH_READ_BYTES: usize = 16 << 10;
/// More than two batches hold.
const CLIENTS: usize = 70;

/// Starts a node and a router with one thread, and connects the clients.
fn start() -> (Process, Process, Vec<Client>) {
    let node = Process::start(Program::CacheNode, &[]);
    let server = node.addr().to_string();
    let args = ["-t", "1", "--server-timeout", "60s", "--sharded", &server];
    let router = Process::start(Program::Router, &args);
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| Client::connect(router.addr())).collect();
    for client in &mut clients {
        client.exchange("get none\r\n", "END\r\n");
    }
    (node, router, clients)
}

/// Returns a set and a get that have `bytes` bytes together, and their replies.
fn exchange_of(number: usize, bytes: usize) -> (String, String) {
    let of = |len: usize| {
        let value = &format!("{number:03}:").repeat(len)[..len];
        (
            format!("set k{number} 0 0 {len:05}\r\n{value}\r\nget k{number}\r\n"),
            format!("STORED\r\nVALUE k{number} 0 {len}\r\n{value}\r\nEND\r\n"),
        )
    };
    of(bytes - of(0).0.len())
}

#[test]
fn each_client_gets_its_own_replies_whatever_the_others_send() {
    let (_node, router, mut clients) = start();
    let sizes = [
        50,
        BATCH_READ_BYTES - 1,
        BATCH_READ_BYTES,
        BATCH_READ_BYTES + 1,
        2 * BATCH_READ_BYTES,
    ];
    // The last bytes are held back in the second pass, so that a batch reads incomplete requests.
    for held_back in [0, 20, 0] {
        let exchanges = (0..CLIENTS).map(|number| exchange_of(number, sizes[number % sizes.len()]));
        let exchanges: Vec<_> = exchanges.collect();
        router.freeze();
        for (client, (request, _reply)) in clients.iter_mut().zip(&exchanges) {
            client.send(&request[..request.len() - held_back]);
        }
        router.signal(Signal::CONT);
        // This reply shows that the router has looked at its sockets.
        Client::connect(router.addr()).exchange("mn\r\n", "MN\r\n");
        for (client, (request, _reply)) in clients.iter_mut().zip(&exchanges) {
            client.send(&request[request.len() - held_back..]);
        }
        for (client, (_request, reply)) in clients.iter_mut().zip(&exchanges) {
            client.expect(reply);
        }
    }
}

#[test]
fn clients_that_leave_or_read_late_disturb_no_other() {
    let (_node, router, mut clients) = start();
    let value = "x".repeat(1_000_000);
    clients[0].set("large", &value);
    clients[0].set("small", "x");
    router.freeze();
    let mut staying = Vec::new();
    for (number, mut client) in clients.into_iter().enumerate() {
        let (request, reply) = exchange_of(number, 50);
        match number % 7 {
            0 => drop(client),
            1 => client.send(request),
            // The freeze can last long enough to count as a pause. The router then refuses the writes of closed clients.
            2 => {
                client.send("get small\r\n");
                client.finish_sending();
                staying.push((client, "VALUE small 0 1\r\nx\r\nEND\r\n".to_owned(), number));
            }
            // The replies are more than the socket takes at once.
            3 if number < 14 => {
                client.send("get large\r\n".repeat(8));
                let reply = format!("VALUE large 0 1000000\r\n{value}\r\nEND\r\n");
                staying.insert(0, (client, reply.repeat(8), number));
            }
            _usual => {
                client.send(request);
                staying.push((client, reply, number));
            }
        }
    }
    router.signal(Signal::CONT);
    for (mut client, reply, number) in staying.into_iter().rev() {
        client.expect(reply);
        match number % 7 {
            2 => client.expect_closed(),
            _open => client.exchange("mn\r\n", "MN\r\n"),
        }
    }
}
