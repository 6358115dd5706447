//! Commands that depend on the item find it, although its leader has restarted empty and is not refilled yet.

use tests::{client::Client, eventually, process::Program};

use super::{
    keys::{Keys, cas_unique},
    pool::{Layout, Plan, Pool, TIMEOUT},
    with_memcached,
};

/// With so many keys, the restarted server leads some keys of each command.
const KEYS_PER_COMMAND: usize = 20;

/// A request for an item with the value `10`, its reply, and the value afterwards.
type Command = (&'static str, &'static str, Option<&'static str>);

/// `GETS` stands for the cas unique from `gets`, and `MG` for that from `mg`.
const COMMANDS: [Command; 16] = [
    ("add KEY 0 0 2\r\n99", "NOT_STORED", Some("10")),
    ("ms KEY 2 ME\r\n99", "NS", Some("10")),
    ("incr KEY 5", "15", Some("15")),
    ("ma KEY v", "VA 2\r\n11", Some("11")),
    ("ma KEY N100 J0 v", "VA 2\r\n11", Some("11")),
    ("replace KEY 0 0 2\r\n99", "STORED", Some("99")),
    ("append KEY 0 0 1\r\n1", "STORED", Some("101")),
    ("prepend KEY 0 0 1\r\n1", "STORED", Some("110")),
    ("touch KEY 1000", "TOUCHED", Some("10")),
    ("gat 1000 KEY", "VALUE KEY 0 2\r\n10\r\nEND", Some("10")),
    ("mg KEY N100 v", "VA 2\r\n10", Some("10")),
    ("delete KEY", "DELETED", None),
    ("cas KEY 0 0 2 GETS\r\n99", "STORED", Some("99")),
    ("cas KEY 0 0 2 987654321\r\n99", "EXISTS", Some("10")),
    ("ms KEY 2 CMG\r\n99", "HD", Some("99")),
    ("md KEY CMG", "HD", None),
];

fn keys(moment: &str, command: usize) -> Keys {
    Keys::new(&format!("{moment}:{command}"), KEYS_PER_COMMAND)
}

fn run(client: &mut Client, key: &str, (request, reply, _): Command) {
    eventually(TIMEOUT, "the cas unique fits", || {
        let mut line = request.replace("KEY", key);
        if request.contains("GETS") {
            line = line.replace("GETS", &cas_unique(client, key));
        } else if request.contains("MG") {
            let head = client.ask(&format!("mg {key} c"));
            let unique = head
                .strip_prefix("HD c")
                .unwrap_or_else(|| panic!("mg {key} c: {head}"));
            line = line.replace("MG", unique);
        }
        client.send(format!("{line}\r\n"));
        let mut lines = reply.lines().map(|line| line.replace("KEY", key));
        let first = client.read_line();
        // The key may get another leader between the two requests. A client then reads it again.
        if ["EXISTS", "EX"].contains(&first.as_str()) && line != request.replace("KEY", key) {
            return Err(format!("{line:?}: {first}"));
        }
        assert_eq!(Some(first.trim_end().to_owned()), lines.next(), "{line:?}");
        lines.for_each(|expected| assert_eq!(client.read_line(), expected, "{line:?}"));
        Ok(())
    });
}

fn run_all(pool: &Pool, moment: &str) {
    let mut client = pool.client(0);
    // The commands take turns, so that each of them comes early.
    for number in 0..KEYS_PER_COMMAND {
        for (place, command) in COMMANDS.into_iter().enumerate() {
            run(&mut client, &keys(moment, place).names[number], command);
        }
    }
    for (place, (request, _, value)) in COMMANDS.into_iter().enumerate() {
        let keys = keys(moment, place);
        for found in keys.read(&mut client) {
            assert_eq!(found.as_deref(), value, "{request:?} {moment}");
        }
    }
}

fn check(program: Program, layout: Layout) {
    let plan = Plan {
        router_args: &["--migration-rate", "1"],
        ..Plan::new(program, layout, 3)
    };
    let mut pool = plan.start();
    let mut client = pool.client(0);
    // These keys keep the refill busy.
    Keys::new("idle", 500).store(&mut client);
    for moment in ["unnoticed", "filling"] {
        for command in 0..COMMANDS.len() {
            let names = keys(moment, command).names;
            let sets: String = names
                .iter()
                .map(|name| format!("set {name} 0 0 2\r\n10\r\n"))
                .collect();
            client.exchange(sets, "STORED\r\n".repeat(names.len()));
        }
    }
    pool.servers[0].restart();
    run_all(&pool, "unnoticed");
    pool.await_filling(0);
    run_all(&pool, "filling");
}

#[test]
#[ignore = "slow"]
fn locks_and_counters_survive_the_restart_of_a_node() {
    check(Program::CacheNode, Layout::Replicas(2));
}

#[test]
#[ignore = "needs memcached"]
fn locks_and_counters_survive_the_restart_of_a_replicated_memcached() {
    with_memcached(|program| check(program, Layout::Replicated));
}
