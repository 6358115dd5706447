//! Runs the shell commands from the manual's database pages unchanged. Each page runs in its own network
//! namespace.

use std::{
    fs,
    io::Write as _,
    path::Path,
    process::{Command, Stdio},
};

use tempfile::TempDir;
use tests::database::postgres_programs;

use crate::runbook::programs;

/// A script that starts PostgreSQL as the manual page expects. It defines `start`, which the test uses to
/// restart the server after the page enables logical decoding. It needs the variables `bin` and `generated`.
const POSTGRES: &str = r#"
export PATH=$bin:$PATH
as() { setpriv --reuid postgres --regid postgres --clear-groups -- "$@"; }
chown postgres "$PWD/db"
as "$bin/initdb" --auth-local=trust --auth-host=scram-sha-256 -U postgres --no-sync -D "$PWD/db/data" >/dev/null
start() {
  as "$bin/pg_ctl" -w -D "$PWD/db/data" -o "-k $PWD/db -c fsync=off" -l "$PWD/db/log" "$@" >/dev/null
}
export PGHOST=$PWD/db PGUSER=postgres
start start
psql -q -c "CREATE DATABASE shop"
psql -q shop -c "CREATE TABLE users (id int PRIMARY KEY, mail text $generated)" -c "INSERT INTO users VALUES (7, 'old@x')"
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

/// The code blocks of a manual page in one language. A block that begins with a comment such as
/// `PostgreSQL 12 or newer` is left out for older versions.
fn blocks(page: &str, language: &str, version: u32) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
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
            None if line.trim().strip_prefix("```") == Some(language) => open = Some((String::new(), indent)),
            None => {}
        }
    }
    let oldest = |block: &str| {
        block
            .lines()
            .next()?
            .strip_suffix(" or newer")?
            .rsplit(' ')
            .next()?
            .parse()
            .ok()
    };
    blocks.retain(|block| oldest(block) <= Some(version));
    blocks
}

/// Runs the `sql` blocks of the pages about PostgreSQL, and checks that the steps refuse a table whose updates would
/// fail.
fn more_of_postgresql(version: u32) -> String {
    let pages = [
        "operate/database-postgresql.md",
        "reference/database-postgresql-tables.md",
    ];
    let sql = pages.map(|page| blocks(page, "sql", version).concat()).concat();
    let mut steps = blocks(pages[0], "bash", version);
    steps.retain(|block| block.contains("TABLE users"));
    assert_eq!(steps.len(), 2, "{steps:?}");
    let table = match version {
        18.. => "id int PRIMARY KEY, twice int GENERATED ALWAYS AS (id * 2) VIRTUAL",
        _ => "id int",
    };
    // Without the first step, a table without a primary key has no replica identity.
    let steps = steps[usize::from(version < 18)..]
        .concat()
        .replace("users", "awkward");
    format!(
        "psql shop -c 'CREATE TABLE orders (id int) PARTITION BY RANGE (id)' -c 'CREATE TABLE awkward ({table})'
psql shop -v ON_ERROR_STOP=1 <<'SQL'\nCREATE PUBLICATION hearth;\nSELECT pg_create_logical_replication_slot('hearth', 'test_decoding');\n{sql}SQL
set +e\n{steps}set -e
psql shop -c 'DELETE FROM awkward'\n"
    )
}

/// The scripts around the blocks of a page.
struct Around<'a> {
    prepare: &'a str,
    after_first: &'a str,
    /// Runs the SQL statement `$1`.
    change: &'a str,
    last: &'a str,
}

fn run(page: &str, version: u32, needed: &[&str], around: &Around<'_>) {
    let Around {
        prepare,
        after_first,
        change,
        last,
    } = around;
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
    let blocks = blocks(page, "bash", version);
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
    script += last;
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

fn run_with_postgresql(version: u32, generated: &str) {
    let scratch = TempDir::new().expect("a scratch folder");
    let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    fs::set_permissions(scratch.path(), open).expect("permissions");
    let bin = match postgres_programs(version, scratch.path()) {
        Ok(bin) => bin,
        Err(why) => return crate::skipped("the page about PostgreSQL", &why),
    };
    let around = Around {
        prepare: &format!("bin='{}' generated='{generated}'{POSTGRES}", bin.display()),
        after_first: "start restart\n",
        change: r#"psql -q shop -c "$1""#,
        last: &more_of_postgresql(version),
    };
    run("operate/database-postgresql.md", version, &["psql"], &around);
}

#[test]
fn the_pages_about_postgresql_do_what_they_say_on_the_oldest_version() {
    run_with_postgresql(10, "");
}

#[test]
fn the_pages_about_postgresql_do_what_they_say_on_the_newest_version() {
    run_with_postgresql(18, ", lowered text GENERATED ALWAYS AS (lower(mail)) STORED");
}

#[test]
fn the_page_about_mariadb_does_what_it_says() {
    let around = Around {
        prepare: MARIADB,
        after_first: "",
        change: r#"mariadb shop -e "$1""#,
        last: "",
    };
    run("operate/database-mysql.md", 0, &["mariadbd", "mariadb"], &around);
}
