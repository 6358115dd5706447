//! Hearth's image as a drop-in replacement in existing container manifests. The program gets the old image's
//! arguments and runs under a user ID with no passwd entry.

use std::{
    fs,
    os::unix::{fs::PermissionsExt as _, process::CommandExt as _},
    path::Path,
    process::Command,
};

use tempfile::TempDir;
use tests::{
    client::Client,
    process::{Process, Program},
    scrape,
};

/// `args:` of the caches that Grafana's charts for Loki, Mimir and Tempo start.
const GRAFANA: [&[&str]; 3] = [
    &[
        "-m 8192",
        "--extended=modern,track_sizes",
        "-I 5m",
        "-c 16384",
        "-v",
        "-u 11211",
    ],
    &[
        "-m 1024",
        "--extended=modern,track_sizes,ext_path=/data/file:90G",
        "-I 5m",
        "-c 16384",
        "-v",
        "-u 11211",
    ],
    &["-m 64", "-o modern", "-I 1m", "-c 1024", "-v"],
];

/// Creates a world-readable directory that stands in for the container image.
fn image() -> TempDir {
    let directory = TempDir::new().expect("a scratch folder");
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).expect("set");
    directory
}

/// Installs the binary in the image directory under `name`. A symlink would not work, because other users may
/// not be able to read the build directory.
fn named(image: &TempDir, name: &str) -> String {
    let path = image.path().join(name);
    let program = Program::Hearth.locate().expect("a program");
    let copied = fs::hard_link(&program, &path).or_else(|_| fs::copy(&program, &path).map(drop));
    copied.expect("a copy");
    path.display().to_string()
}

/// Runs a program as a container's unprivileged user. Returns its exit code and output.
fn run(program: &str, args: &[&str], variables: &[(&str, &str)]) -> (Option<i32>, String) {
    let mut command = Command::new(program);
    command.args(args).envs(variables.iter().copied());
    if rustix::process::getuid().is_root() {
        command.uid(11211).gid(11211);
    }
    let output = command.output().expect("it starts");
    let found = [output.stdout, output.stderr].concat();
    (output.status.code(), String::from_utf8_lossy(&found).into_owned())
}

#[test]
fn the_caches_of_loki_mimir_and_tempo_start_with_the_arguments_of_their_charts() {
    // The chart mounts a volume at `/data`. A small file in a directory that its user may write stands in for it.
    let volume = TempDir::new().expect("a scratch folder");
    fs::set_permissions(volume.path(), fs::Permissions::from_mode(0o777)).expect("set");
    let file = format!("{}/file:64M", volume.path().display());
    for args in GRAFANA {
        let mounted: Vec<String> = args
            .iter()
            .map(|word| word.replace("/data/file:90G", &file))
            .collect();
        let mounted = mounted.iter().map(String::as_str);
        let words: Vec<&str> = mounted.chain(["-p", "0", "-l", "127.0.0.1"]).collect();
        let node = Process::try_start(Program::CacheNode, &words)
            .unwrap_or_else(|error| panic!("{args:?}: {error}"));
        let mut client = Client::connect(node.addr());
        client.set("chunk", "x".repeat(900_000));
        assert_eq!(
            client.get("chunk").map(|value| value.len()),
            Some(900_000),
            "{args:?}"
        );
    }
}

#[test]
fn a_container_accepts_the_commands_of_other_memcached_images() {
    let directory = image();
    let hearth = named(&directory, "hearth");
    let memcached = named(&directory, "memcached");
    let check = "--check-config";
    for (program, args) in [
        (&hearth, ["-m", "64", check].as_slice()),
        (&hearth, &["--memory-limit=64", check]),
        (&hearth, &["memcached", "-m", "64", check]),
        (&hearth, &["/opt/bitnami/scripts/memcached/run.sh", check]),
        (&hearth, &["cache-node", "-m", "64", check]),
        (&memcached, &["-m", "64", check]),
    ] {
        let (code, output) = run(program, args, &[("MEMCACHED_CACHE_SIZE", "128")]);
        assert_eq!(code, Some(0), "{args:?}: {output}");
    }
    // Bitnami's environment variables are honoured: an invalid size is refused, and a password is never
    // silently ignored.
    for variable in [("MEMCACHED_CACHE_SIZE", "much"), ("MEMCACHED_PASSWORD", "secret")] {
        let (code, output) = run(&hearth, &["memcached", check], &[variable]);
        assert_eq!(code, Some(2), "{variable:?}: {output}");
    }
}

#[test]
fn a_memory_file_that_a_manifest_has_created_is_left_alone() {
    for (option, contents) in [("--memory-file", ""), ("-e", "left by another server")] {
        let volume = TempDir::new().expect("a scratch folder");
        let file = volume.path().join("memory_file");
        fs::write(&file, contents).expect("a file");
        let _node = Process::start(Program::CacheNode, &[option, file.to_str().expect("a path")]);
        assert!(volume.path().join("memory_file.hearth").is_dir(), "{option}");
        assert_eq!(fs::read_to_string(&file).expect("the file"), contents);
    }
}

#[test]
#[ignore = "needs root"]
fn a_router_says_what_to_do_with_the_volume_of_another_user() {
    if !rustix::process::getuid().is_root() {
        return crate::skipped("a volume of another user", "not root");
    }
    let directory = image();
    let router = named(&directory, "router");
    let volume = directory.path().join("volume");
    fs::create_dir(&volume).expect("a folder");
    std::os::unix::fs::chown(&volume, Some(999), Some(999)).expect("root may");
    let args = [
        "-p",
        "0",
        "--replicated",
        "127.0.0.1:1",
        "--state",
        volume.to_str().expect("a path"),
    ];
    let (code, output) = run(&router, &args, &[]);
    assert_eq!(code, Some(2), "{output}");
    assert!(output.contains("--user 999:999"), "{output}");
}

#[test]
fn the_names_in_the_image_are_links_to_its_program() {
    let image = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/docker/root");
    // The image must have the shell tools that health checks and lifecycle hooks in manifests call.
    for name in ["echo", "grep", "pidof", "sleep", "timeout"] {
        let target =
            fs::read_link(image.join("bin").join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(target, Path::new("busybox"), "{name}");
    }
    let root = image.join("usr/local/bin");
    for name in [
        "hearth",
        "docker-entrypoint.sh",
        "cache-node",
        "router",
        "loadtest",
        "memcached",
        "mcrouter",
        "ready",
        "run.sh",
    ] {
        let target = fs::read_link(root.join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(target, Path::new("/hearth"), "{name}");
    }
}

#[test]
#[ignore = "needs a shell"]
fn a_release_refuses_a_busybox_that_would_not_start_in_the_image() {
    let release = Path::new(env!("CARGO_MANIFEST_DIR")).join("../ops/release");
    // The first needs shared libraries, and the second an interpreter.
    for busybox in [Path::new("/bin/ls"), &release] {
        let directory = image();
        std::os::unix::fs::symlink(busybox, directory.path().join("busybox")).expect("a link");
        let path = format!(
            "{}:{}",
            directory.path().display(),
            std::env::var("PATH").expect("a PATH")
        );
        let output = Command::new(&release)
            .args(["--only", "image"])
            .env("PATH", path)
            .output();
        let output = output.expect("it starts");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            !output.status.success() && error.contains("busybox would not start"),
            "{error}"
        );
    }
}

#[test]
#[ignore = "needs a shell"]
fn the_build_of_an_image_finds_its_commit_without_git() {
    let commit = "1a2b3c4d".repeat(5);
    let branch = "ref: refs/heads/main\n";
    let packed = format!("{} refs/heads/other\n{commit} refs/heads/main\n", "f".repeat(40));
    for (files, expected) in [
        (&[("HEAD", commit.as_str())][..], "1a2b3c4d"),
        (&[("HEAD", branch), ("refs/heads/main", &commit)], "1a2b3c4d"),
        (&[("HEAD", branch), ("packed-refs", &packed)], "1a2b3c4d"),
        (&[("HEAD", branch)], ""),
        (&[], ""),
    ] {
        let directory = TempDir::new().expect("a scratch folder");
        for part in ["ops", ".git/refs/heads"] {
            fs::create_dir_all(directory.path().join(part)).expect("a folder");
        }
        for (name, text) in files {
            fs::write(directory.path().join(".git").join(name), text).expect("a file");
        }
        let script = directory.path().join("ops/commit");
        fs::write(&script, include_str!("../../../ops/commit")).expect("a file");
        let output = Command::new("sh").arg(script).output().expect("it starts");
        assert!(output.status.success(), "{files:?}: {output:?}");
        assert_eq!(
            String::from_utf8_lossy(&output.stdout).trim(),
            expected,
            "{files:?}"
        );
    }
}

#[test]
fn the_health_check_of_an_earlier_image_works() {
    let directory = image();
    let (hearth, ready) = (named(&directory, "hearth"), named(&directory, "ready"));
    let node = Process::start(Program::CacheNode, &[]);
    assert_eq!(scrape::get(node.admin(), "/readyz").0, 200);
    let port = node.admin().port().to_string();
    for (program, args) in [(&hearth, ["ready", &port].as_slice()), (&ready, &[&port])] {
        let status = Command::new(program)
            .args(args)
            .output()
            .expect("it starts")
            .status;
        assert!(status.success(), "{args:?}");
    }
    let nobody = Command::new(&ready).arg("1").output().expect("it starts");
    assert_eq!(nobody.status.code(), Some(1));
}

#[test]
fn an_admin_port_on_all_addresses_of_ipv6_takes_ipv4() {
    for (program, more) in [
        (Program::CacheNode, [].as_slice()),
        (Program::Router, &["--embedded", "1"]),
    ] {
        let args = [&["-p", "0", "-l", "127.0.0.1", "--admin", "[::]:0"], more].concat();
        let process =
            Process::try_start(program, &args).unwrap_or_else(|error| panic!("{program:?}: {error}"));
        for address in ["127.0.0.1", "::1"] {
            let at = (
                address.parse::<std::net::IpAddr>().expect("an address"),
                process.admin().port(),
            );
            assert_eq!(
                scrape::get(at.into(), "/readyz").0,
                200,
                "{program:?} at {address}"
            );
        }
    }
}
