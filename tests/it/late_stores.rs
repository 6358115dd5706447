//! `LeaseRoute` drops a set whose value was read before a delete, even if the delete went through another
//! router.

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program},
};

#[test]
fn what_was_read_before_a_delete_is_not_stored_after_it() {
    for program in [Program::CacheNode, Program::Memcached] {
        let server = Process::start(program, &["-m", "64", "-t", "1"]);
        let config = format!(
            r#"{{"pools": {{"main": {{"servers": ["{}"]}}}}, "route": {{"type": "LeaseRoute", "target": "PoolRoute|main"}}}}"#,
            server.addr()
        );
        let folder = TempDir::new().expect("a scratch folder");
        let routers = [(); 2].map(|()| Process::start_router(folder.path(), &config, &["-t", "1"]));
        let [mut slow, mut quick] = routers.each_ref().map(|router| Client::connect(router.addr()));

        assert_eq!(slow.get("k"), None);
        // Meanwhile, another client changes the database row and deletes the key.
        quick.exchange("delete k\r\n", "DELETED\r\n");
        slow.exchange("set k 0 0 3\r\nold\r\n", "STORED\r\n");
        assert_eq!(
            quick.get("k"),
            None,
            "{program:?}: what is older than the delete came back"
        );

        quick.exchange("set k 0 0 3\r\nnew\r\n", "STORED\r\n");
        for client in [&mut slow, &mut quick] {
            assert_eq!(client.get("k"), Some(b"new".to_vec()), "{program:?}");
        }
        slow.exchange("set k 0 0 4\r\nmore\r\n", "STORED\r\n");
        assert_eq!(
            quick.get("k"),
            Some(b"more".to_vec()),
            "a set without a miss is stored as ever"
        );
    }
}
