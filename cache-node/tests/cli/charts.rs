//! Tests that command lines from Helm charts, container images and unit files work unchanged.

use std::io::Read as _;
use std::io::Write as _;

use crate::support::{LOOPBACK, Running, run};

/// Starts a node with `args` and returns its `stats settings` reply.
fn settings(args: &[&str]) -> String {
    let running = Running::start(args);
    let mut client = running.connect();
    client.write_all(b"stats settings\r\nquit\r\n").unwrap();
    let mut received = String::new();
    client.read_to_string(&mut received).unwrap();
    received
}

#[test]
fn the_arguments_of_popular_charts_mean_what_they_mean_to_memcached() {
    let volume = tempfile::tempdir().unwrap();
    let extstore = format!(
        "--extended=modern,track_sizes,ext_path={}/file:64M,ext_wbuf_size=16",
        volume.path().display()
    );
    for (args, found) in [
        // The memcached arguments of the Loki, Mimir and Tempo Helm charts.
        (
            &[
                "-m 64",
                "--extended=modern,track_sizes",
                "-I 5m",
                "-c 16",
                "-v",
                "-u 11211",
            ][..],
            &["item_size_max 5242880", "maxconns 16", "maxbytes 67108864"][..],
        ),
        // The Loki, Mimir and Tempo arguments with extstore.
        (&["-m 64", &extstore, "-I 5m"], &["item_size_max 5242880"]),
        // The arguments of the old Helm chart `stable/memcached`, which include an empty one.
        (&["-m 64", "-o", "modern", "-v", ""], &["maxbytes 67108864"]),
        // The arguments of Bitnami's memcached chart.
        (
            &["--memory-limit=64", "--threads=2", "--max-item-size=2m"],
            &["num_threads 2"],
        ),
        // Several options passed as a single argument.
        (
            &["-m 32 -c 12 -o no_lru_crawler"],
            &["maxbytes 33554432", "maxconns 12", "lru_crawler no"],
        ),
        // Arguments that come from a file with Windows line endings.
        (&["-c\r", "13\r"], &["maxconns 13"]),
    ] {
        let said = settings(&[&LOOPBACK[..], args].concat());
        for line in found {
            assert!(
                said.contains(&format!("STAT {line}\r\n")),
                "{args:?}: no {line} in\n{said}"
            );
        }
    }
}

#[test]
fn every_option_of_memcached_is_carried_out_ignored_or_refused_with_a_reason() {
    let flags = [
        "-a 0700",
        "-A",
        "-p 0",
        "-U 0",
        "-m 64",
        "-M",
        "-c 10",
        "-k",
        "-r",
        "-v",
        "-vv",
        "-f 1.25",
        "-n 48",
        "-t 1",
        "-D :",
        "-L",
        "-R 20",
        "-C",
        "-b 100",
        "-B auto",
        "-I 1m",
        "-F",
        "-X",
        "-W",
        "-N 1",
        "--slab-growth-factor=1.1",
        "--slab-min-size=72",
        "--enable-largepages",
        "--max-reqs-per-event=5",
        "--disable-cas",
        "--listen-backlog=5",
        "--disable-flush-all",
        "--disable-dumping",
        "--disable-watch",
        "--unix-mask=700",
        "--conn-limit=5",
    ];
    let directory = tempfile::tempdir().unwrap();
    let flash = format!("ext_path={}:1G", directory.path().join("items").display());
    let options = [
        "maxconns_fast",
        "hashpower=20",
        "no_hashexpand",
        "slab_reassign",
        "slab_automove=1",
        "slab_automove_ratio=0.8",
        "slab_automove_window=30",
        "tail_repair_time=9",
        "hash_algorithm=murmur3",
        "lru_crawler",
        "lru_crawler_sleep=100",
        "lru_crawler_tocrawl=0",
        "lru_maintainer",
        "hot_lru_pct=20",
        "warm_lru_pct=40",
        "hot_max_factor=0.2",
        "warm_max_factor=2",
        "temporary_ttl=60",
        "idle_timeout=0",
        "watcher_logbuf_size=256",
        "worker_logbuf_size=64",
        "slab_sizes=100-200",
        "slab_chunk_max=512",
        "track_sizes",
        "no_inline_ascii_resp",
        "modern",
        "no_modern",
        "no_chunked_items",
        "no_slab_reassign",
        "no_slab_automove",
        "no_maxconns_fast",
        "inline_ascii_resp",
        "no_lru_crawler",
        "no_lru_maintainer",
        "no_drop_privileges",
        "drop_privileges",
        "resp_obj_mem_limit=1",
        "read_buf_mem_limit=1",
        "expirezero_does_not_evict",
        "relaxed_privileges",
        "sock_cookie_id=1",
        "slab_automove_freeratio=0.1",
        "ext_page_size=64",
        "ext_wbuf_size=4",
        "ext_threads=1",
        "ext_io_depth=1",
        &flash,
        "ext_item_size=512",
        "ext_item_age=1",
        "ext_low_ttl=1",
        "ext_recache_rate=1",
        "ext_compact_under=1",
        "ext_drop_under=1",
        "ext_max_sleep=1",
        "ext_max_frag=0.5",
        "ext_drop_unread",
    ];
    let options = options.map(|option| format!("-o {option}"));
    let all = flags.into_iter().chain(options.iter().map(String::as_str));
    let args: Vec<&str> = LOOPBACK
        .into_iter()
        .chain(["--check-config"])
        .chain(all)
        .collect();
    let output = run(&args);
    let error = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(0), "{error}");
}
