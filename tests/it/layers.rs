//! Checks that imports run one way.
//!
//! In no directory do two modules import each other, directly or through others. A name that a directory's `mod.rs`
//! imports from one of its modules counts as that module's. Test code may import anything.
//!
//! Crates and the directories of [`LAYERED_DIRECTORIES`] also state their order: each paragraph of `mod` lines is a
//! layer, and a module imports only modules of earlier paragraphs. In a crate, that holds for test code too.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Directories whose `mod.rs` lists layers, as their crate's `src` directory and their module path.
const LAYERED_DIRECTORIES: [(&str, &[&str]); 1] = [("router/proxy/src", &["route"])];

/// Whether the check of layers also looks at the imports of test code.
#[derive(Clone, Copy, PartialEq)]
enum TestCode {
    Checked,
    Skipped,
}

/// The names that lead from a crate's root to a module or an item.
type ItemPath = Vec<String>;
/// For each module of a directory, the other modules of that directory that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

fn workspace() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The `src` directory of each crate.
fn crates() -> impl Iterator<Item = PathBuf> {
    let programs = [
        "protocol",
        "cache-node",
        "router",
        "loadtest",
        "hearth",
        "tests/simulation",
    ]
    .map(|name| workspace().join(name));
    let libraries = ["crates", "cache-node", "router"]
        .into_iter()
        .flat_map(|parent| fs::read_dir(workspace().join(parent)).expect("a directory of crates"))
        .map(|entry| entry.expect("an entry").path())
        .filter(|directory| directory.join("Cargo.toml").exists());
    programs
        .into_iter()
        .chain(libraries)
        .map(|directory| directory.join("src"))
}

#[test]
fn modules_import_only_layers_below_them() {
    for src in crates() {
        let wrong = Modules::read(&src, TestCode::Checked).upward_imports(&[]);
        assert!(wrong.is_empty(), "{}: {wrong:#?}", src.display());
    }
}

#[test]
fn directories_import_only_layers_below_them() {
    for (src, directory) in LAYERED_DIRECTORIES {
        let wrong = Modules::read(&workspace().join(src), TestCode::Skipped).upward_imports(directory);
        assert!(wrong.is_empty(), "{src} {directory:?}: {wrong:#?}");
    }
}

#[test]
fn no_directory_has_a_circle_of_imports() {
    for src in crates() {
        let wrong = Modules::read(&src, TestCode::Skipped).circles();
        assert!(wrong.is_empty(), "{}: {wrong:#?}", src.display());
    }
}

/// A static program crashes in glibc's lookup if `nsswitch.conf` names a library.
#[test]
fn only_the_guard_for_static_builds_asks_the_system_for_names() {
    for src in crates() {
        for (module, code) in Modules::read(&src, TestCode::Skipped).0 {
            let asks = code.contains("lookup_host") || code.contains("to_socket_addrs");
            assert!(
                !asks || module == ["system_names"],
                "{}: {module:?}",
                src.display()
            );
        }
    }
}

#[test]
fn each_way_to_write_a_wrong_import_is_found() {
    let src = tempfile::tempdir().expect("a scratch folder");
    fs::create_dir_all(src.path().join("route/low")).expect("created");
    let write = |name: &str, code: &str| fs::write(src.path().join(name), code).expect("written");
    write("lib.rs", "mod route;\n");
    write(
        "route/mod.rs",
        "mod low;\n\npub(crate) mod high;\n\npub use high::B;\n",
    );
    write("route/high.rs", "use crate::route::low::A;\n");
    write("route/low/mod.rs", "mod inner;\n");
    let read = |code: &str| {
        write("route/low/inner.rs", code);
        Modules::read(src.path(), TestCode::Skipped)
    };
    for code in [
        "use crate::route::high::B;",
        "use crate::route::{A, high};",
        "use crate::{route::{low::{self, A as C}, high::*}};",
        "use super::super::high::B;",
        "use crate::route::B;",
        "fn f() { crate::route::high::g::<u8>() }",
    ] {
        let modules = read(code);
        assert_eq!(modules.upward_imports(&["route"]), ["low imports high"], "{code}");
        let circle = ["route: high imports low", "route: low imports high"];
        assert_eq!(modules.circles(), circle, "{code}");
    }
    for code in [
        "// crate::route::high",
        "#[cfg(test)]\nmod tests { use crate::route::B; }",
    ] {
        assert!(read(code).circles().is_empty(), "{code}");
    }
}

/// The code of each file of a crate, without comments.
struct Modules(BTreeMap<ItemPath, String>);

impl Modules {
    fn read(src: &Path, tests: TestCode) -> Self {
        let mut modules = BTreeMap::new();
        let mut unread = vec![(ItemPath::new(), src.join("lib.rs"))];
        while let Some((module, file)) = unread.pop() {
            let text =
                fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            let code = code_of(&text, tests);
            for name in code.lines().filter_map(declared_module) {
                let child = [&module[..], &[name.to_owned()]].concat();
                let place = src.join(child.join("/"));
                let files = [place.with_extension("rs"), place.join("mod.rs")];
                unread.extend(
                    files
                        .into_iter()
                        .find(|file| file.exists())
                        .map(|file| (child, file)),
                );
            }
            modules.insert(module, code);
        }
        Self(modules)
    }

    /// The imports between the modules of `directory`.
    fn imports(&self, directory: &[String]) -> Imports {
        let depth = directory.len();
        let is_module = |name: &String| {
            self.0
                .contains_key(&[directory, std::slice::from_ref(name)].concat())
        };
        // For each name that the directory's `mod.rs` imports, find the submodule that defines it.
        let own = paths_in(&self.0[directory], directory, "use ");
        let own = own.iter().filter_map(|path| path.strip_prefix(directory));
        let passed_on: BTreeMap<_, _> = own.filter_map(|path| path.last().zip(path.first())).collect();
        let mut imports = Imports::new();
        for (module, code) in &self.0 {
            let Some([from, ..]) = module.strip_prefix(directory) else {
                continue;
            };
            // In an inline test module, `super` is the file itself.
            let outside_tests = code.split(INLINE_TESTS).next().unwrap_or_default();
            let paths = [
                paths_in(code, module, "crate::"),
                paths_in(outside_tests, module, "super::"),
            ];
            let inside = paths.iter().flatten().filter(|path| path.starts_with(directory));
            let names = inside.filter_map(|path| path.get(depth));
            let modules = names.filter_map(|name| match is_module(name) {
                true => Some(name),
                false => passed_on.get(name).copied().filter(|name| is_module(name)),
            });
            let others = modules.filter(|to| *to != from).cloned();
            imports.entry(from.clone()).or_default().extend(others);
        }
        imports
    }

    /// Lists each import between the modules of `directory` that does not go to a lower layer.
    fn upward_imports(&self, directory: &[&str]) -> Vec<String> {
        let directory: ItemPath = directory.iter().map(|name| (*name).to_owned()).collect();
        let paragraphs = self.0[&directory].split("\n\n").enumerate();
        let layers: BTreeMap<&str, usize> = paragraphs
            .flat_map(|(layer, text)| {
                text.lines()
                    .filter_map(declared_module)
                    .map(move |name| (name, layer))
            })
            .collect();
        let mut wrong = Vec::new();
        for (from, imported) in self.imports(&directory) {
            let upward = imported
                .iter()
                .filter(|to| layers[to.as_str()] >= layers[from.as_str()]);
            wrong.extend(upward.map(|to| format!("{from} imports {to}")));
        }
        wrong
    }

    /// Lists each import that is part of a circle, in any directory.
    fn circles(&self) -> Vec<String> {
        let directories: BTreeSet<_> = self
            .0
            .keys()
            .filter_map(|module| Some(module.split_last()?.1))
            .collect();
        let mut wrong = Vec::new();
        for directory in directories {
            let imports = self.imports(directory);
            for (from, imported) in &imports {
                let circular = imported.iter().filter(|to| reaches(&imports, to, from));
                wrong.extend(circular.map(|to| format!("{}: {from} imports {to}", directory.join("/"))));
            }
        }
        wrong
    }
}

/// Whether a chain of imports leads from `start` to `goal`.
fn reaches(imports: &Imports, start: &String, goal: &String) -> bool {
    let mut seen = BTreeSet::new();
    let mut next = vec![start];
    while let Some(module) = next.pop() {
        next.extend(imports[module].iter().filter(|to| seen.insert(*to)));
    }
    seen.contains(goal)
}

/// The text with which the test module at the end of a source file begins.
const INLINE_TESTS: &str = "#[cfg(test)]\nmod tests {";

/// Removes the comments and, if asked, the test modules.
fn code_of(text: &str, tests: TestCode) -> String {
    let text = match tests {
        TestCode::Checked => text,
        TestCode::Skipped => text.split(INLINE_TESTS).next().unwrap_or_default(),
    };
    let mut code = String::new();
    let mut is_for_tests = false;
    for line in text.lines().filter(|line| !line.trim_start().starts_with("//")) {
        if !(is_for_tests && tests == TestCode::Skipped && declared_module(line).is_some()) {
            code.extend([line, "\n"]);
        }
        is_for_tests = line.starts_with("#[cfg(") && line.contains("test");
    }
    code
}

/// The name in a line such as `pub(crate) mod NAME;`.
fn declared_module(line: &str) -> Option<&str> {
    let (visibility, name) = line.strip_suffix(';')?.split_once("mod ")?;
    (visibility.is_empty() || visibility.starts_with("pub")).then_some(name)
}

/// Finds the paths in the code of `module` that begin with `start`, and returns each as a full path from the
/// crate's root.
fn paths_in(code: &str, module: &[String], start: &str) -> Vec<ItemPath> {
    let mut paths = Vec::new();
    for (at, _) in code.match_indices(start) {
        if !code[..at].ends_with(|before: char| before == ':' || is_in_name(before)) {
            read_tree(code[at..].trim_start_matches("use "), module.to_vec(), &mut paths);
        }
    }
    paths
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Parses a `use` tree such as `a::{b, c::d}` at the start of `text`, and collects each of its paths,
/// prefixed with `path`. Returns the remaining text.
fn read_tree<'t>(text: &'t str, mut path: ItemPath, paths: &mut Vec<ItemPath>) -> &'t str {
    let text = text.trim_start();
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = read_tree(rest, path.clone(), paths);
            // Skip a glob (`*`) or a rename (`as NAME`) in the `use` tree.
            let end = rest.find([',', '}']).expect("the end of the braces");
            let is_last = rest[end..].starts_with('}');
            rest = &rest[end + 1..];
            if is_last {
                return rest;
            }
        }
    }
    let (name, rest) = text.split_at(text.find(|letter| !is_in_name(letter)).unwrap_or(text.len()));
    match name {
        "crate" => path.clear(),
        "super" => drop(path.pop()),
        "self" | "" => {}
        name => path.push(name.to_owned()),
    }
    if let Some(rest) = rest.strip_prefix("::") {
        return read_tree(rest, path, paths);
    }
    paths.push(path);
    rest
}
