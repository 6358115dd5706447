//! Checks that imports run one way.
//!
//! Each paragraph of `mod` lines in a crate's `lib.rs` is a layer. A module imports only modules of earlier
//! paragraphs. The same holds inside the folders of [`LAYERED_FOLDERS`], where tests may import any layer.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Folders whose `mod.rs` lists layers, and the path by which their crate names them.
const LAYERED_FOLDERS: [(&str, &str); 1] = [("router/src/route", "crate::route::")];

/// Whether the imports of test code count.
#[derive(Clone, Copy, PartialEq)]
enum TestCode {
    Checked,
    Skipped,
}

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

#[test]
fn modules_import_only_layers_below_them() {
    let programs = ["protocol", "cache-node", "router", "loadtest"].map(|name| workspace().join(name));
    let shared = fs::read_dir(workspace().join("crates")).expect("the shared crates");
    let shared = shared.map(|entry| entry.expect("an entry").path());
    for folder in programs.into_iter().chain(shared) {
        let wrong = upward_imports(&folder.join("src/lib.rs"), "crate::", TestCode::Checked);
        assert!(wrong.is_empty(), "{}: {wrong:#?}", folder.display());
    }
}

#[test]
fn folders_import_only_layers_below_them() {
    for (folder, prefix) in LAYERED_FOLDERS {
        let wrong = upward_imports(
            &workspace().join(folder).join("mod.rs"),
            prefix,
            TestCode::Skipped,
        );
        assert!(wrong.is_empty(), "{folder}: {wrong:#?}");
    }
}

#[test]
fn an_import_of_a_higher_layer_is_found() {
    let folder = tempfile::tempdir().expect("a scratch folder");
    let write = |name: &str, code: &str| fs::write(folder.path().join(name), code).expect("written");
    write("mod.rs", "mod low;\n\npub(crate) mod high;\n");
    write("high.rs", "use crate::route::low::A;\n");
    for code in [
        "use crate::route::high::B;",
        "use crate::route::{A, high};",
        "use super::high::B;",
    ] {
        write("low.rs", code);
        let wrong = upward_imports(&folder.path().join("mod.rs"), "crate::route::", TestCode::Skipped);
        assert_eq!(wrong, ["low imports high"], "{code}");
    }
}

/// Lists each import between the modules of `root` that does not go to an earlier paragraph.
fn upward_imports(root: &Path, prefix: &str, tests: TestCode) -> Vec<String> {
    let text = fs::read_to_string(root).expect("a list of modules");
    let mut modules = Vec::new();
    for (layer, paragraph) in text.split("\n\n").enumerate() {
        let lines = paragraph.lines().filter_map(|line| {
            let line = line.trim_start_matches("pub(crate) ").trim_start_matches("pub ");
            line.strip_prefix("mod ")?.strip_suffix(';')
        });
        modules.extend(lines.map(|module| (module, layer)));
    }
    let mut wrong = Vec::new();
    for (module, layer) in &modules {
        let path = root.with_file_name(module);
        let mut imported = BTreeSet::new();
        for file in rust_files(&path).into_iter().chain([path.with_extension("rs")]) {
            let code = code_of(&file, tests);
            imported.extend(names_after(&code, prefix));
            let is_top = file == path.with_extension("rs") || file == path.join("mod.rs");
            if is_top {
                imported.extend(names_after(&code_of(&file, TestCode::Skipped), "super::"));
            }
        }
        let others = modules
            .iter()
            .filter(|(other, theirs)| other != module && theirs >= layer && imported.contains(*other));
        wrong.extend(others.map(|(other, _)| format!("{module} imports {other}")));
    }
    wrong
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let paths = entries.map(|entry| entry.expect("an entry").path());
    let files = paths.flat_map(|path| {
        if path.is_dir() {
            rust_files(&path)
        } else {
            vec![path]
        }
    });
    files
        .filter(|file| file.extension().is_some_and(|extension| extension == "rs"))
        .collect()
}

/// The code of a file without its comments. A missing file has none.
fn code_of(file: &Path, tests: TestCode) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let code = match tests {
        TestCode::Checked => &text,
        TestCode::Skipped if file.ends_with("tests.rs") => "",
        TestCode::Skipped => text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default(),
    };
    let lines = code.lines().filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// The names that follow `prefix` in `code`, also those in braces.
fn names_after(code: &str, prefix: &str) -> Vec<String> {
    let name = |text: &str| -> String {
        let letters = text.trim_start().chars();
        letters.take_while(|c| c.is_alphanumeric() || *c == '_').collect()
    };
    let names = code
        .split(prefix)
        .skip(1)
        .flat_map(|rest| match rest.strip_prefix('{') {
            None => vec![name(rest)],
            // The first word after each comma. Names in nested braces count too, but rarely equal a module's.
            Some(group) => group
                .split(';')
                .next()
                .unwrap_or_default()
                .split(',')
                .map(name)
                .collect(),
        });
    names.collect()
}
