//! Tests `tests/install` on machines where some dependencies cannot be installed. It must finish and report
//! what is missing and why.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use tempfile::TempDir;

/// Runs the install script on a simulated machine without the test dependencies. `programs` are stub
/// commands, as (name, shell script).
fn install(programs: &[(&str, &str)]) -> (Option<i32>, String) {
    let directory = TempDir::new().expect("a scratch folder");
    let bin = directory.path().join("bin");
    fs::create_dir(&bin).expect("a folder");
    // Put only basic shell tools on the PATH.
    for tool in ["bash", "dirname", "mkdir", "grep", "tail", "timeout", "cat", "rm"] {
        let found = ["/usr/bin", "/bin"]
            .map(|at| Path::new(at).join(tool))
            .into_iter()
            .find(|path| path.exists());
        std::os::unix::fs::symlink(found.expect("a tool"), bin.join(tool)).expect("a link");
    }
    for (name, script) in programs {
        let path = bin.join(name);
        fs::write(&path, format!("#!/bin/bash\n{script}\n")).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("set");
    }
    for version in [10, 18] {
        let programs = directory.path().join(format!("postgresql-{version}/bin"));
        fs::create_dir_all(&programs).expect("a folder");
        std::os::unix::fs::symlink(bin.join("cat"), programs.join("initdb")).expect("a link");
    }
    let output = Command::new("bash")
        .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("install"))
        .args(["packages", "tools"])
        .env("PATH", &bin)
        .env("CARGO_TARGET_DIR", directory.path())
        .env_remove("HEARTH_TOOLS_DIR")
        .output()
        .expect("bash starts");
    let actual = [output.stdout, output.stderr].concat();
    (
        output.status.code(),
        String::from_utf8_lossy(&actual).into_owned(),
    )
}

const NO_PACKAGES: (&str, &str) = ("dpkg-query", "exit 1");
const ROOT: (&str, &str) = ("id", "echo 0");
const UNKNOWN: (&str, &str) = ("apt-cache", "exit 100");

#[test]
#[ignore = "needs a shell"]
fn what_cannot_be_installed_is_named_with_the_reason() {
    let refused = "echo 'E: Could not connect to 127.0.0.1:9 (Connection refused)' >&2; exit 100";
    let offline = "echo 'critical libmamba Could not resolve host' >&2; exit 1";
    type Case<'c> = (&'c [(&'c str, &'c str)], &'c [&'c str]);
    let cases: [Case<'_>; 4] = [
        (
            &[
                NO_PACKAGES,
                ROOT,
                UNKNOWN,
                ("apt-get", refused),
                ("micromamba", offline),
            ],
            &[
                "memcached",
                "Connection refused",
                "missing: helm sccache ibd2sdi mysql_config_editor: micromamba: critical libmamba Could not resolve host",
            ],
        ),
        (
            &[NO_PACKAGES, ROOT, UNKNOWN, ("apt-get", "exit 100")],
            &["missing: helm sccache ibd2sdi mysql_config_editor: no micromamba"],
        ),
        (
            &[NO_PACKAGES, ("id", "echo 1000")],
            &["not root; run: sudo apt-get install"],
        ),
        (&[], &["this is not Debian"]),
    ];
    for (programs, expected) in cases {
        let (code, output) = install(programs);
        assert_eq!(code, Some(3), "{output}");
        for words in expected {
            assert!(output.contains(words), "not said: {words}\n{output}");
        }
    }
}

#[test]
#[ignore = "needs a shell"]
fn a_download_that_breaks_is_repeated_in_a_clean_directory() {
    let installed = ("dpkg-query", "echo install ok installed");
    // The fifth argument is the directory.
    let breaks_once = r#"
        [ -e "$5/conda-meta" ] && exit 1
        [ -e "$5.tried" ] && exit 0
        mkdir -p "$5/conda-meta" "$5.tried"
        exit 1"#;
    let (code, output) = install(&[installed, ("micromamba", breaks_once)]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
#[ignore = "needs a shell"]
fn a_complete_machine_needs_nothing() {
    let installed = ("dpkg-query", "echo install ok installed");
    let tools = ["helm", "sccache", "ibd2sdi", "mysql_config_editor"].map(|tool| (tool, ""));
    let (code, output) = install(&[&[installed][..], &tools].concat());
    assert_eq!((code, output.as_str()), (Some(0), ""));
}
