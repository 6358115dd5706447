//! `helm upgrade --reuse-values` renders today's chart with the values of an earlier release in place of `values.yaml`.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;
use tests::prometheus::ops;

const SETTINGS: [&str; 3] = [
    "nodes.replicas=3",
    "monitoring.podMonitor=true,monitoring.alerts=true,monitoring.dashboards=true,router.warmFrom={old:11211}",
    "router.replicated=true,coordinator.etcd=etcd://etcd:2379,adminSecret=mine,ipv6=false",
];

/// The `values.yaml` of earlier releases.
fn stored_values() -> impl Iterator<Item = PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("stored/chart-values");
    let files = fs::read_dir(directory).expect("the stored values");
    files.map(|file| file.expect("a file").path())
}

/// The dotted path of each key in a `values.yaml`, which is indented by two spaces per level.
fn keys(file: &Path) -> BTreeSet<String> {
    let text = fs::read_to_string(file).expect("a file of values");
    let mut found = BTreeSet::new();
    let mut path = Vec::new();
    let settings = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    for (key, _) in settings.filter_map(|line| line.split_once(':')) {
        path.truncate((key.len() - key.trim_start().len()) / 2);
        path.push(key.trim_start());
        found.insert(path.join("."));
    }
    found
}

#[test]
fn the_chart_knows_all_stored_values() {
    let known = keys(&ops().join("helm/hearth/values.yaml"));
    assert!(known.contains("router.service.port"), "{known:#?}");
    for file in stored_values() {
        let stored = keys(&file);
        let unknown = Vec::from_iter(stored.difference(&known));
        assert!(unknown.is_empty(), "{file:?}: {unknown:?}");
    }
}

fn has_helm() -> bool {
    let is_installed = Command::new("helm").arg("version").output().is_ok();
    if !is_installed {
        crate::skipped("the Helm chart", "helm is not installed");
    }
    is_installed
}

fn render(chart: &Path, settings: &str) -> String {
    let mut helm = Command::new("helm");
    helm.args(["template", "try", "--set", settings]).arg(chart);
    let output = helm.output().expect("helm starts");
    assert!(output.status.success(), "{settings}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

#[test]
#[ignore = "needs helm"]
fn the_values_of_each_release_render_the_same_objects_as_the_defaults() {
    if !has_helm() {
        return;
    }
    let chart = ops().join("helm/hearth");
    let directory = TempDir::new().expect("a folder");
    let copy = directory.path().join("hearth");
    let copied = Command::new("cp").arg("-RL").arg(&chart).arg(&copy).status();
    assert!(copied.expect("cp starts").success());
    for settings in SETTINGS {
        let expected = render(&chart, settings);
        for file in stored_values() {
            fs::copy(&file, copy.join("values.yaml")).expect("a copy");
            let rendered = render(&copy, settings);
            let difference = rendered.lines().zip(expected.lines()).find(|(a, b)| a != b);
            assert!(rendered == expected, "{file:?} with {settings}: {difference:?}");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn a_default_does_not_replace_false_zero_or_a_removed_replica_count() {
    if !has_helm() {
        return;
    }
    let settings = "ipv6=false,nodes.handOverSeconds=0,router.replicas=null";
    let rendered = render(&ops().join("helm/hearth"), settings);
    assert!(rendered.contains("--listen=0.0.0.0") && rendered.contains("--within=0s"));
    assert!(!rendered.contains("replicas: 2"));
}
