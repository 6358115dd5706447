//! A program checks its own certificate at the start, and says how to issue one that works.

use std::process::Command;

use tempfile::TempDir;
use tests::process::{Process, Program, run_to_end};

const PLAIN: &str = "-addext basicConstraints=CA:FALSE";

/// A directory with the files of a CA.
struct Authority(TempDir);

impl Authority {
    fn new() -> Self {
        let authority = Self(TempDir::new().expect("a directory"));
        authority.openssl("-keyout ca.key -out ca.crt -subj /CN=authority");
        authority
    }

    fn openssl(&self, options: &str) {
        let line = format!("req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes {options}");
        let mut openssl = Command::new("openssl");
        let output = openssl
            .args(line.split_whitespace())
            .current_dir(self.0.path())
            .output();
        assert!(
            output.as_ref().is_ok_and(|output| output.status.success()),
            "{output:?}"
        );
    }

    fn issue(&self, options: &str) {
        self.openssl(&format!(
            "-CA ca.crt -CAkey ca.key -keyout own.key -out own.crt -subj /CN=cache {options}"
        ));
    }

    /// Replaces `@` by the directory.
    fn line(&self, line: &str) -> String {
        line.replace('@', &format!("{}/", self.0.path().display()))
    }

    #[track_caller]
    fn expect_refusal(&self, line: &str, advice: &str) {
        let (code, _, stderr) = run_to_end(Program::Hearth, &Vec::from_iter(self.line(line).split(' ')));
        let is_explained = stderr.contains("own.crt") && stderr.contains(advice);
        assert!(code == Some(2) && is_explained, "{line}: {code:?}: {stderr}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_certificate_that_the_programs_own_ca_file_would_refuse_ends_its_start() {
    if crate::lacks("openssl") {
        return;
    }
    let authority = Authority::new();
    for (options, advice) in [
        ("-addext basicConstraints=CA:TRUE".to_owned(), "CA:FALSE"),
        (format!("{PLAIN} -sha512"), "-sha256"),
        (
            format!("{PLAIN} -addext 1.2.3.4=critical,DER:05:00"),
            "without `critical`",
        ),
        (
            format!("{PLAIN} -addext extendedKeyUsage=codeSigning"),
            "serverAuth,clientAuth",
        ),
    ] {
        authority.issue(&options);
        for line in [
            "cache-node -l 127.0.0.1 -p 0 -Z -o ssl_chain_cert=@own.crt,ssl_key=@own.key,ssl_ca_cert=@ca.crt,ssl_verify_mode=2",
            "router -p 0 --sharded 127.0.0.1:1:ascii:tls --tls-cert @own.crt --tls-key @own.key --tls-ca @ca.crt",
        ] {
            authority.expect_refusal(line, advice);
        }
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_server_whose_clients_may_use_openssl_only_warns() {
    if crate::lacks("openssl") {
        return;
    }
    let authority = Authority::new();
    authority.issue("-addext basicConstraints=CA:TRUE");
    let options = authority.line("ssl_chain_cert=@own.crt,ssl_key=@own.key");
    let node = Process::start(Program::CacheNode, &["-t", "1", "-Z", "-o", &options]);
    assert!(node.stderr().contains("CA:FALSE"), "{}", node.stderr());
}

#[test]
#[ignore = "needs openssl"]
fn a_member_needs_its_address_and_both_usages() {
    if crate::lacks("openssl") {
        return;
    }
    let authority = Authority::new();
    std::fs::write(authority.line("@token"), "0123456789abcdef0123456789abcdef").expect("written");
    let admin = tests::ports::unused_address();
    let line = format!(
        "serve --join {admin} --advertise {admin} --admin-token @token --state @state --persist off \
         --tls-cert @own.crt --tls-key @own.key --tls-ca @ca.crt"
    );
    authority.issue(&format!("{PLAIN} -addext subjectAltName=IP:127.9.9.9"));
    authority.expect_refusal(&line, &format!("subjectAltName=IP:{}", admin.ip()));
    authority.issue(&format!("{PLAIN} -addext extendedKeyUsage=serverAuth"));
    authority.expect_refusal(&line, "serverAuth,clientAuth");
}
