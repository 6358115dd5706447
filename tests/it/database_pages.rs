//! Runs the shell commands from the manual's database pages unchanged. Each page runs in its own network
//! namespace.

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::TempDir;

use crate::runbook::programs;

/// A script that starts PostgreSQL as the manual page expects. It defines `start`, which the test uses to
/// restart the server after the page enables logical decoding.
const POSTGRES: &str = r#"
bin=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
as() { setpriv --reuid postgres --regid postgres --clear-groups -- "$@"; }
chown postgres "$PWD/db"
as "$bin/initdb" --auth-local=trust --auth-host=scram-sha-256 -U postgres --no-sync -D "$PWD/db/data" >/dev/null
start() {
  as "$bin/pg_ctl" -w -D "$PWD/db/data" -o "-k $PWD/db -c fsync=off" -l "$PWD/db/log" "$@" >/dev/null
}
export PGHOST=$PWD/db PGUSER=postgres
start start
psql -q -c "CREATE DATABASE shop"
psql -q shop -c "CREATE TABLE users (id int PRIMARY KEY, mail text)" -c "INSERT INTO users VALUES (7, 'old@x')"
trap 'start -m immediate stop' EXIT
"#;

const MARIADB: &str = r#"
chown mysql "$PWD/db"
as() { setpriv --reuid mysql --regid mysql --clear-groups -- "$@"; }
as mariadb-install-db --no-defaults --auth-root-authentication-method=normal --skip-test-db --datadir="$PWD/db/data" >/dev/null
as mariadbd --no-defaults --datadir="$PWD/db/data" --socket="$PWD/db/sock" --bind-address=127.0.0.1 --port=3306 \
  --log-bin=log --server-id=1 --binlog-format=ROW --innodb-buffer-pool-size=32M >"$PWD/db/log" 2>&1 &
server=$!
trap 'kill -KILL $server' EXIT
printf '[client]\nuser=root\nsocket=%s\n' "$PWD/db/sock" >my.cnf
mariadb() { MYSQL_PWD= command mariadb --defaults-file="$PWD/my.cnf" "$@"; }
until mariadb -e "SELECT 1" >/dev/null 2>&1; do kill -0 $server; sleep 0.1; done
mariadb -e "CREATE DATABASE shop; CREATE TABLE shop.users (id int PRIMARY KEY, mail varchar(99)); INSERT INTO shop.users VALUES (7, 'old@x')"
"#;

/// A script that checks that a key is deleted when its row changes. The manual page has already started the
/// router.
const CHECK: &str = r#"
until curl -fsS http://127.0.0.1:9311/changes | grep -q '"role": "reader"'; do sleep 0.1; done
printf 'set user:7 0 0 3\r\nold\r\nset mail:old@x 0 0 3\r\nold\r\nquit\r\n' | nc -N 127.0.0.1 11311
change "UPDATE users SET mail = 'new@x' WHERE id = 7"
until printf 'get user:7 mail:old@x\r\nquit\r\n' | nc -N 127.0.0.1 11311 | head -n 1 | grep -q END; do sleep 0.1; done
"#;

/// A script that waits until the router is ready, as a person following the page would.
const READY: &str = "until curl -fsS http://127.0.0.1:9311/readyz >/dev/null 2>&1; do sleep 0.1; done\n";

/// The `bash` code blocks of a manual page.
fn blocks(page: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../docs/operate")
        .join(page);
    let text = fs::read_to_string(path).expect("a page");
    let (mut blocks, mut open) = (Vec::new(), None::<(String, usize)>);
    for line in text.lines() {
        let indent = line.len() - line.trim_start().len();
        match &mut open {
            Some((block, _)) if line.trim() == "```" => {
                blocks.push(std::mem::take(block));
                open = None;
            }
            Some((block, indent)) => *block += &format!("{}\n", line.get(*indent..).unwrap_or_default()),
            None if line.trim() == "```bash" => open = Some((String::new(), indent)),
            None => {}
        }
    }
    blocks
}

fn run(page: &str, needed: &[&str], prepare: &str, after_first: &str, change: &str) {
    let path = "PATH=$PATH:/usr/sbin:$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)";
    let is_missing = |program: &&&str| {
        let found = Command::new("sh")
            .args(["-c", &format!("{path} command -v {program}")])
            .output();
        !found.is_ok_and(|found| found.status.success())
    };
    if !rustix::process::geteuid().is_root() {
        return crate::skipped(page, "not root");
    }
    if let Some(program) = needed
        .iter()
        .chain(&["nc", "curl", "unshare", "setpriv"])
        .find(is_missing)
    {
        return crate::skipped(page, &format!("no {program}"));
    }
    let folder = TempDir::new().expect("a scratch folder");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(folder.path(), open).expect("permissions");
    fs::create_dir(folder.path().join("db")).expect("a folder");
    let mut script =
        format!("set -eu\nip link set lo up\n{prepare}\ncache-node -l 127.0.0.1 -p 11211 >/dev/null &\n");
    let blocks = blocks(page);
    assert!(blocks.len() >= 4, "{blocks:?}");
    for (number, block) in blocks.iter().enumerate() {
        // Insert the invalidation check before the block in which the page stops the router.
        if block.contains("kill %router") {
            script += &format!("change() {{ {change}; }}\n{CHECK}\n");
        }
        script += &format!("echo '> {number}'\n{block}\n");
        if block.contains("router -p") {
            script += READY;
        }
        if number == 0 {
            script += after_first;
        }
    }
    let path = format!(
        "{}:{}:/usr/sbin",
        programs(),
        std::env::var("PATH").unwrap_or_default()
    );
    let shell = Command::new("unshare")
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "bash"])
        .current_dir(folder.path())
        .env("PATH", path)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let mut shell = shell.expect("unshare starts");
    let mut input = shell.stdin.take().expect("a pipe");
    input
        .write_all(format!("set -m\n{{\n{script}\n}} </dev/null\nexit 0\n").as_bytes())
        .expect("written");
    drop(input);
    let output = shell.wait_with_output().expect("it ends");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    assert!(
        output.status.success(),
        "{page}: {}\n{}",
        text(&output.stdout),
        text(&output.stderr)
    );
}

#[test]
fn the_page_about_postgresql_does_what_it_says() {
    let change = r#"psql -q shop -c "$1""#;
    run(
        "database-postgresql.md",
        &["initdb", "psql"],
        POSTGRES,
        "start restart\n",
        change,
    );
}

#[test]
fn the_page_about_mariadb_does_what_it_says() {
    let change = r#"mariadb shop -e "$1""#;
    run("database-mysql.md", &["mariadbd", "mariadb"], MARIADB, "", change);
}
