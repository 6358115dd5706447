//! Checks that the Helm chart works with the Prometheus operator, Argo CD, Flux and IPv6.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use tests::prometheus::ops;

/// Renders the chart with these settings. If helm is not installed, reports the test as skipped and returns
/// `None`.
fn render(settings: &str) -> Option<String> {
    render_release("try", settings)
}

fn render_release(name: &str, settings: &str) -> Option<String> {
    render_chart(&ops().join("helm/hearth"), name, settings)
}

fn render_chart(chart: &Path, name: &str, settings: &str) -> Option<String> {
    let mut helm = Command::new("helm");
    helm.args(["template", name]).arg(chart);
    let Ok(output) = helm.args(["--namespace", "shop", "--set", settings]).output() else {
        crate::skipped("the chart", "no helm on PATH");
        return None;
    };
    assert!(output.status.success(), "{output:?}");
    Some(String::from_utf8(output.stdout).expect("text"))
}

/// Finds the Kubernetes object of this `kind` in the rendered chart.
fn object<'r>(rendered: &'r str, kind: &str) -> &'r str {
    let mut objects = rendered.split("\n---\n");
    let found = objects.find(|object| object.lines().any(|line| line == format!("kind: {kind}")));
    found.unwrap_or_else(|| panic!("no {kind}"))
}

/// Parses the number and unit that follow `start` in the rendered chart.
fn amount<'r>(rendered: &'r str, start: &str) -> (u64, &'r str) {
    let (_, rest) = rendered.split_once(start).unwrap_or_else(|| panic!("no {start}"));
    let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (number, rest) = rest.split_at(end);
    let unit = rest
        .split(|c: char| !c.is_ascii_alphabetic())
        .next()
        .unwrap_or_default();
    (number.parse().expect("a number"), unit)
}

#[test]
#[ignore = "needs helm"]
fn alerts_come_with_the_series_that_they_ask_for() {
    let Some(rendered) = render("monitoring.alerts=true,monitoring.podMonitor=true") else {
        return;
    };
    let (_, spec) = object(&rendered, "PrometheusRule")
        .split_once("\nspec:\n")
        .expect("a spec");
    let is_series = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    let series = |line: &str| -> Vec<String> {
        let words = line.split(|c: char| !is_series(c));
        words
            .filter(|word| word.matches(':').count() == 2)
            .map(str::to_owned)
            .collect()
    };
    let lines = spec.lines().filter(|line| !line.trim_start().starts_with('#'));
    let (recorded, asked): (Vec<&str>, Vec<&str>) = lines.partition(|line| line.contains("record: "));
    let recorded: Vec<String> = recorded.into_iter().flat_map(series).collect();
    for name in asked.into_iter().flat_map(series) {
        assert!(recorded.contains(&name), "nobody records {name}");
    }
    // Validate the rules with promtool, because the Prometheus operator accepts the same syntax.
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    let file = directory.path().join("rules.yml");
    fs::write(&file, spec).expect("written");
    if let Ok(output) = Command::new("promtool")
        .args(["check", "rules"])
        .arg(&file)
        .output()
    {
        assert!(output.status.success(), "{output:?}");
    }
    let (interval, unit) = amount(object(&rendered, "PodMonitor"), " interval: ");
    assert!(
        unit == "s" && interval <= 30,
        "rates over a minute need two samples: {interval}{unit}"
    );
}

const MONITORING: &str = "monitoring.alerts=true,monitoring.podMonitor=true,monitoring.dashboards=true";

#[test]
#[ignore = "needs helm"]
fn the_objects_for_prometheus_carry_the_labels_that_it_selects() {
    let Some(rendered) = render(&format!("{MONITORING},monitoring.labels.release=stack")) else {
        return;
    };
    for kind in ["PodMonitor", "PrometheusRule"] {
        let (metadata, spec) = object(&rendered, kind).split_once("\nspec:").expect("a spec");
        assert!(
            metadata.contains("release: stack") && !spec.contains("release: stack"),
            "{kind}"
        );
    }
}

#[test]
#[ignore = "needs helm"]
fn two_releases_share_no_series_and_no_dashboard() {
    let mut names = BTreeSet::new();
    for release in ["one", "two"] {
        let Some(rendered) = render_release(release, MONITORING) else {
            return;
        };
        let rules = object(&rendered, "PrometheusRule").split(" expr: ").skip(1);
        for rule in rules {
            let is_next_field = |line: &str| {
                ["for:", "labels:", "record:", "- "]
                    .iter()
                    .any(|key| line.starts_with(key))
            };
            let lines = rule
                .lines()
                .map(str::trim)
                .take_while(|line| !is_next_field(line) || line.starts_with("- time"));
            let expression = lines.collect::<Vec<_>>().join(" ");
            let is_name = |c: char| c.is_ascii_alphanumeric() || "_:".contains(c);
            // The name of a series is followed by its labels. Functions and label lists have other brackets.
            let mut depth = 0;
            let own = format!("{{cluster=\"shop-{release}\"");
            for (start, word) in expression.split_inclusive(|c| !is_name(c)).scan(0, |at, word| {
                *at += word.len();
                Some((*at - word.len(), word))
            }) {
                let name = word.trim_end_matches(|c| !is_name(c));
                let rest = &expression[start + name.len()..];
                let is_series = name == "up" || name.contains(['_', ':']) && !name.starts_with("group_");
                assert!(
                    depth > 0 || !is_series || rest.starts_with('(') || rest.starts_with(&own),
                    "{name} in {expression}"
                );
                depth += i32::from(word.ends_with('{')) - i32::from(word.ends_with('}'));
            }
        }
        let dashboards = rendered.lines().filter_map(|line| line.split_once(".json: \""));
        for (file, text) in dashboards {
            let text: String = serde_json::from_str(&format!("\"{text}")).expect("a quoted text");
            let dashboard: serde_json::Value = serde_json::from_str(&text).expect("a dashboard");
            assert!(dashboard["uid"].as_str().is_some_and(|uid| uid.len() <= 40));
            for link in crate::dashboards::list(&dashboard, "links") {
                let uid = link["url"].as_str().and_then(|url| url.split(['/', '?']).nth(2));
                assert!(
                    rendered.contains(&format!(" {}.json: ", uid.expect("a uid"))),
                    "{link}"
                );
            }
            for name in [
                file.to_owned(),
                dashboard["uid"].to_string(),
                dashboard["title"].to_string(),
            ] {
                assert!(names.insert(name.clone()), "{name} is used twice");
            }
        }
    }
    assert!(!names.is_empty());
}

#[test]
#[ignore = "needs helm"]
fn clients_of_a_router_may_hold_less_memory_than_its_pod_has() {
    for memory in ["512Mi", "2Gi"] {
        let Some(rendered) = render(&format!("router.memory={memory}")) else {
            return;
        };
        let (clients, unit) = amount(&rendered, "--client-memory=");
        let (pod, pod_unit) = amount(object(&rendered, "Deployment"), "limits: { memory: ");
        let pod = if pod_unit == "Gi" { pod * 1024 } else { pod };
        assert!(
            unit == "MiB" && clients * 2 <= pod,
            "{clients} {unit} of {pod} Mi"
        );
    }
}

#[test]
#[ignore = "needs helm"]
fn the_chart_is_the_same_each_time_it_is_rendered() {
    // Argo CD and Flux render the chart at every sync and apply any difference, so the output must be
    // deterministic.
    let settings = "monitoring.alerts=true";
    let Some(rendered) = render(settings) else {
        return;
    };
    assert_eq!(Some(&rendered), render(settings).as_ref());
    assert!(object(&rendered, "Secret").contains("type: kubernetes.io/service-account-token"));
}

#[test]
#[ignore = "needs helm"]
fn pods_listen_on_both_kinds_of_addresses() {
    let Some(rendered) = render("nodes.replicas=3") else {
        return;
    };
    assert!(!rendered.contains("0.0.0.0"), "{rendered}");
    for flag in [
        "\"--listen=::\"",
        "\"--admin=[::]:9311\"",
        "\"--admin=[::]:9111\"",
    ] {
        assert!(rendered.contains(flag), "no {flag}");
    }
}

#[test]
#[ignore = "needs helm"]
fn clients_prefer_the_routers_of_their_zone_if_the_pool_has_replicas() {
    for (settings, prefers) in [
        ("router.copies=1", false),
        ("router.copies=2", true),
        ("router.replicated=true", true),
        ("router.service.preferOwnZone=true", true),
        ("router.copies=3,router.service.preferOwnZone=false", false),
    ] {
        let Some(rendered) = render(settings) else { return };
        assert_eq!(
            rendered.contains("trafficDistribution: Prefer"),
            prefers,
            "{settings}"
        );
    }
}

#[test]
#[ignore = "needs helm"]
fn an_unknown_value_is_refused_with_its_name() {
    for (setting, name) in [("nodes.replica=5", "replica"), ("routers.replicas=5", "routers")] {
        let mut helm = Command::new("helm");
        helm.args(["template", "try", "--set", setting])
            .arg(ops().join("helm/hearth"));
        let Ok(output) = helm.output() else {
            return crate::skipped("the chart", "no helm on PATH");
        };
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && errors.contains(name), "{errors}");
    }
}

#[test]
#[ignore = "needs helm"]
fn the_settings_of_a_pod_reach_it() {
    let settings = "nodes.podLabels.team=shop,nodes.podAnnotations.note=x,nodes.priorityClassName=high,nodes.replicas=null,\
                    nodes.extraEnv[0].name=RUST_LOG,nodes.extraVolumes[0].name=more,nodes.extraVolumeMounts[0].mountPath=/more,\
                    nodes.affinity.nodeAffinity.a=b,podSecurityContext.runAsUser=null";
    let Some(rendered) = render(settings) else {
        return;
    };
    let nodes = object(&rendered, "StatefulSet");
    let expected = "team: note: high RUST_LOG more /more nodeAffinity podAntiAffinity topology.kubernetes.io/zone fsGroup";
    for word in expected.split(' ') {
        assert!(nodes.contains(word), "no {word} in {nodes}");
    }
    assert!(
        !nodes.contains("runAsUser") && !nodes.contains("replicas:"),
        "{nodes}"
    );
}

#[test]
#[ignore = "needs helm"]
fn the_network_policy_admits_the_prometheus_of_the_pod_monitor() {
    let Some(rendered) = render("monitoring.podMonitor=true") else {
        return;
    };
    let policies = rendered
        .split("\n---\n")
        .filter(|object| object.contains("kind: NetworkPolicy"));
    assert_eq!(
        policies.filter(|policy| policy.contains("- prometheus")).count(),
        2
    );
}

#[test]
#[ignore = "needs helm"]
fn clients_of_other_namespaces_must_be_named_and_an_upgrade_asks_for_them() {
    let named = "networkPolicy.clientsFrom[0].namespaceSelector.matchLabels.team=shop";
    let Some(rendered) = render(&format!("router.tlsSecret=a,{named}")) else {
        return;
    };
    let words = Vec::from_iter(rendered.split_whitespace()).join(" ");
    for port in ["memcached", "memcached-tls"] {
        let rule = "from: - podSelector: {} - namespaceSelector: matchLabels: team: shop";
        assert!(words.contains(&format!("{{ port: {port} }}] {rule}")), "{port}");
    }
    for (setting, is_accepted) in [
        ("ipv6=true", false),
        ("networkPolicy.clientsFrom=[]", true),
        ("networkPolicy.enabled=false", true),
    ] {
        let mut helm = Command::new("helm");
        helm.args(["template", "try", "--is-upgrade", "--set-json", setting]);
        let output = helm.arg(ops().join("helm/hearth")).output().expect("helm starts");
        let is_named = String::from_utf8_lossy(&output.stderr).contains("networkPolicy.clientsFrom");
        assert_eq!(
            (output.status.success(), is_named),
            (is_accepted, !is_accepted),
            "{setting}"
        );
    }
}

/// Copies a directory as Flux reads it from Git.
fn copy_without_links(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a folder");
    for entry in fs::read_dir(from)
        .expect("a folder")
        .map(|entry| entry.expect("an entry"))
    {
        let kind = entry.file_type().expect("a type");
        let to = to.join(entry.file_name());
        if kind.is_dir() {
            copy_without_links(&entry.path(), &to);
        } else if kind.is_file() {
            fs::copy(entry.path(), to).expect("a copy");
        }
    }
}

#[test]
#[ignore = "needs helm"]
fn flux_gets_the_same_objects_without_links_and_with_a_digest_in_the_version() {
    let directory = tempfile::TempDir::new().expect("a scratch folder");
    copy_without_links(&ops().join("helm/hearth"), directory.path());
    let file = directory.path().join("Chart.yaml");
    let text = fs::read_to_string(&file).expect("the chart");
    let version = text
        .lines()
        .find_map(|line| line.strip_prefix("version: "))
        .expect("a version");
    fs::write(file, text.replace(version, &format!("{version}+0123456789ab"))).expect("written");
    let settings = format!("{MONITORING},coordinator.pod=true");
    assert!(render_chart(directory.path(), "try", &settings) == render(&settings));
}

#[test]
fn the_files_of_the_chart_are_current_copies() {
    let dashboards = crate::dashboards::dashboards().into_iter();
    let dashboards = dashboards.map(|(name, _)| ("grafana", format!("dashboards/{name}")));
    let rules = ["alerts", "recording"].map(|name| ("prometheus", format!("rules/{name}.yml")));
    let pairs = dashboards
        .chain(rules)
        .map(|(directory, name)| (format!("{directory}/{name}"), name));
    for (original, copy) in pairs.chain([("helm/hearth/values.yaml".into(), "defaults.yaml".into())]) {
        let copy = fs::read(ops().join("helm/hearth/files").join(copy)).unwrap_or_default();
        assert!(
            copy == fs::read(ops().join(&original)).expect("a file"),
            "{original} has changed: run ops/helm/copy"
        );
    }
}
