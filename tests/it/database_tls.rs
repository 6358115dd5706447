//! Tests TLS connections to databases, which managed databases require. The router verifies them with a CA
//! file, as it does cache servers.

use std::{
    fs::{self, Permissions},
    os::unix::fs::{PermissionsExt as _, chown},
    path::Path,
    process::Command,
    time::Duration,
};

use tempfile::TempDir;
use tests::{
    client::Client,
    database::{Database, Kind},
    eventually,
    network::Network,
    process::{Process, Program},
    scrape,
};

use crate::{
    database_log::{TIMEOUT, router, wait_for_a_reader},
    router_tls::cert,
};

const RULES: &str = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}']\n";

/// The numeric user ID of a local user.
fn number_of(user: &str) -> Option<u32> {
    let output = Command::new("id").args(["-u", user]).output().ok()?;
    String::from_utf8(output.stdout).ok()?.trim().parse().ok()
}

/// Starts a database that requires TLS for the user `cache`, whose password is `secret`.
fn start(kind: Kind, files: &Path) -> Result<Database, String> {
    let user = number_of(match kind {
        Kind::Postgres => "postgres",
        Kind::MariaDb => "mysql",
    });
    let [certificate, key] = ["first.pem", "first.key"].map(|name| {
        let path = files.join(name);
        fs::copy(cert(name), &path).expect("copied");
        fs::set_permissions(&path, Permissions::from_mode(0o600)).expect("permissions");
        chown(&path, user, None).expect("as root");
        path.display().to_string()
    });
    let database = match kind {
        Kind::Postgres => {
            let settings = [
                "listen_addresses=*".to_owned(),
                "ssl=on".to_owned(),
                format!("ssl_cert_file={certificate}"),
                format!("ssl_key_file={key}"),
            ];
            let args: Vec<&str> = settings.iter().flat_map(|setting| ["-c", setting]).collect();
            Database::start_with(kind, &args)?
        }
        Kind::MariaDb => Database::start_with(
            kind,
            &[
                "--skip-networking=0",
                "--bind-address=0.0.0.0",
                "--port=3306",
                "--require-secure-transport=ON",
                &format!("--ssl-cert={certificate}"),
                &format!("--ssl-key={key}"),
            ],
        )?,
    };
    let mut sql = database.client();
    sql.query("CREATE SCHEMA shop");
    sql.query("CREATE TABLE shop.users (id int PRIMARY KEY, mail varchar(100))");
    match kind {
        Kind::Postgres => {
            sql.query("CREATE ROLE cache LOGIN REPLICATION PASSWORD 'secret'");
            let rules = "local all all trust\nhostssl all cache all scram-sha-256\n";
            fs::write(database.folder().join("data/pg_hba.conf"), rules).expect("written");
            sql.query("SELECT pg_reload_conf()");
        }
        Kind::MariaDb => {
            sql.query("CREATE USER cache IDENTIFIED BY 'secret'");
            sql.query("GRANT REPLICATION SLAVE, REPLICATION CLIENT, SELECT ON *.* TO cache");
        }
    }
    Ok(database)
}

/// The error that keeps a router from reading the database log, from `GET /changes`.
fn error(router: &Process) -> Result<String, String> {
    let (_, told) = scrape::get(router.admin(), "/changes");
    let told: serde_json::Value = serde_json::from_str(&told).map_err(|error| error.to_string())?;
    told["log"]["error"]
        .as_str()
        .map(str::to_owned)
        .ok_or(told.to_string())
}

fn the_database_is_verified(kind: Kind) {
    let network = Network::new();
    let mut network = match network {
        Ok(network) => network,
        Err(why) => return crate::skipped("a database with TLS", &why),
    };
    let machine = network.machine(1, Duration::ZERO);
    machine.on(|| {
        let files = TempDir::new().expect("a scratch folder");
        fs::set_permissions(files.path(), Permissions::from_mode(0o755)).expect("permissions");
        let database = match start(kind, files.path()) {
            Ok(database) => database,
            Err(why) => return crate::skipped(&format!("{kind:?}"), &why),
        };
        let server = Process::start(Program::CacheNode, &["-t", "1"]);
        let server = server.addr().to_string();
        let (scheme, name) = match kind {
            Kind::Postgres => ("postgres", "postgres"),
            Kind::MariaDb => ("mysql", "shop"),
        };
        let start = |host: &str, settings: &str, more: &[&str]| {
            let directory = TempDir::new().expect("a scratch folder");
            let url = format!("{scheme}://cache:secret@{host}/{name}?{settings}");
            let more = [&["--sharded", &server], more].concat();
            (router(directory.path(), 0, RULES, &more, &url), directory)
        };
        let [root, stranger] = ["root.pem", "stranger.pem"].map(cert);

        // The database's certificate is valid for localhost and 127.0.0.1.
        for (host, settings, more) in [
            ("localhost", format!("sslrootcert={root}"), vec![]),
            (
                "localhost",
                "sslmode=verify-full".to_owned(),
                vec!["--tls-ca", &root],
            ),
            (
                "127.0.0.2",
                format!("sslmode=verify-ca&sslrootcert={root}"),
                vec![],
            ),
            ("127.0.0.2", "sslmode=require".to_owned(), vec![]),
            ("127.0.0.2", String::new(), vec![]),
        ] {
            let (router, _directory) = start(host, &settings, &more);
            wait_for_a_reader(std::slice::from_ref(&router));
            let mut client = Client::connect(router.addr());
            client.set("user:7", "old");
            let mut sql = database.client();
            sql.query("DELETE FROM shop.users");
            sql.query("INSERT INTO shop.users VALUES (7, 'ann@example.com')");
            eventually(TIMEOUT, "the key of the new row is deleted", || {
                client.get("user:7").map_or(Ok(()), |_| Err(router.stderr()))
            });
        }
        for (host, settings, part) in [
            (
                "localhost",
                format!("sslmode=verify-full&sslrootcert={stranger}"),
                "certificate",
            ),
            (
                "127.0.0.2",
                format!("sslmode=verify-full&sslrootcert={root}"),
                "certificate",
            ),
            ("localhost", "sslmode=disable".to_owned(), ""),
        ] {
            let (router, _directory) = start(host, &settings, &[]);
            let error = eventually(TIMEOUT, "the router says what is wrong", || error(&router));
            assert!(error.contains(part), "{error}");
        }
    });
}

#[test]
#[ignore = "needs a database"]
fn postgresql_is_verified_by_a_ca_file() {
    the_database_is_verified(Kind::Postgres);
}

#[test]
#[ignore = "needs a database"]
fn mariadb_is_verified_by_a_ca_file() {
    the_database_is_verified(Kind::MariaDb);
}
