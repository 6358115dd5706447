//! Checks that the packages install every manual page that a help text or an alert refers to.

use std::{collections::BTreeSet, fs, path::Path};

use tests::{
    process::{Program, run_to_end},
    prometheus::ops,
};

/// Paths of pages in a text: `docs/….md` and `ops/runbook/….md`.
fn pages_in(text: &str) -> BTreeSet<&str> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"./_-".contains(c));
    let is_page = |word: &&str| word.starts_with("docs/") || word.starts_with("ops/runbook/");
    words
        .map(|word| word.trim_end_matches('.'))
        .filter(is_page)
        .filter(|word| word.ends_with(".md"))
        .collect()
}

#[test]
fn packages_install_every_page_that_a_help_text_or_an_alert_names() {
    let mut text = fs::read_to_string(ops().join("prometheus/rules/alerts.yml")).expect("the alerts");
    for program in [Program::CacheNode, Program::Router, Program::Loadtest] {
        text += &run_to_end(program, &["--help"]).1;
    }
    let pages = pages_in(&text);
    assert!(pages.len() > 10, "{pages:?}");
    let contents = fs::read_to_string(ops().join("package/nfpm.yaml")).expect("the packages' contents");
    for page in pages {
        assert!(
            Path::new(env!("CARGO_MANIFEST_DIR"))
                .join("..")
                .join(page)
                .is_file(),
            "{page} is no page"
        );
        let (directory, _) = page.rsplit_once('/').expect("a folder");
        let installed = [
            directory.to_owned(),
            format!("\"{directory}/*.md\""),
            "\"docs/**/*.md\"".to_owned(),
        ];
        let is_installed = |source: &String| {
            contents.contains(&format!("src: {source}, dst: /usr/share/doc/hearth/"))
                && (directory != "docs" || !source.contains("**"))
        };
        assert!(installed.iter().any(is_installed), "no package installs {page}");
    }
}
