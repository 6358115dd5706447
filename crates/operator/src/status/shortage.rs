//! Servers that the system keeps below their memory limit.

use admin_api::checks::{Overview, Server, Shortage};
use service::number::bytes;

use super::problem::{Problem, problem};

pub(super) fn problems(cluster: &Overview) -> Vec<Problem> {
    let servers = cluster.pools.iter().flat_map(|pool| &pool.servers);
    let mut found = Vec::from_iter(servers.filter_map(of_server));
    // Several pools can list one server.
    found.sort();
    found.dedup();
    found
}

fn of_server(server: &Server) -> Option<Problem> {
    let (cause, fix) = match server.memory_shortage? {
        Shortage::NoSpace => (
            "no space is left on the file system of its --persist directory",
            "Free space there, or enlarge it. For a member, that is /dev/shm by default.",
        ),
        Shortage::NoMemory => (
            "the system refuses it more memory",
            "Free memory on its machine, or raise the limits of its process.",
        ),
    };
    let [used, limit] = [server.bytes, server.limit_bytes].map(|size| bytes(size.unwrap_or(0)));
    Some(problem(
        "server_lacks_memory",
        &format!(
            "the server {} evicts items at {used} of its {limit}, because {cause}",
            server.name
        ),
        &format!("{fix} The server then grows again by itself. Restart no other server meanwhile."),
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    #[test]
    fn a_server_that_is_refused_memory_is_a_problem_that_names_the_cause() {
        for (cause, words) in [
            ("no_space", "--persist"),
            ("no_memory", "more memory"),
            ("later", "more memory"),
        ] {
            let server =
                json!({"name": "a", "bytes": 1 << 20, "limit_bytes": 1 << 26, "memory_shortage": cause});
            let pool = json!({"servers": [server, {"name": "b"}]});
            let found = crate::status::problems(&from_value(json!({"pools": [pool, pool]})).unwrap());
            let [problem] = &found[..] else {
                panic!("{found:?}")
            };
            assert_eq!(problem.code, "server_lacks_memory");
            assert!(
                problem.what.contains(words) && problem.what.contains("1 MiB of its 64 MiB"),
                "{problem:?}"
            );
        }
    }
}
