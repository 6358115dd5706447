//! Tests of the status page in a real browser: headless Chromium, if it is installed.

use crate::support::{Client, Nodes, http, router};

#[test]
#[ignore = "needs chromium"]
fn the_page_shows_servers_shares_and_health() {
    let nodes = Nodes::start(3);
    // Add an unreachable server whose name would become HTML markup if the page did not escape it.
    let list = format!("{},<b>gone</b>=127.0.0.1:1", nodes.list());
    let router = router(&["--sharded", &list]);
    let admin = router.admin_addr().expect("an admin side");
    let mut client = Client::of(router.addr());
    for key in 0..200 {
        client.send(format!("set k{key} 0 0 1\r\nv\r\nget k{key}\r\n").as_bytes());
        client.line();
        let _ = client.values();
    }
    let (status, _) = http(admin, "POST", "/topology", r#"{"servers": ["nowhere"]}"#);
    assert_eq!(status, 400);
    let (status, body) = http(admin, "GET", "/status", "");
    assert_eq!(status, 200);
    assert!(
        body.contains("\"share\": 0.25") && body.contains("\"hot_keys\""),
        "{body}"
    );
    let Some(rendered) = browser::render(format!("http://{admin}/"), &[]) else {
        return;
    };
    let dom = rendered.without_messages();
    assert!(dom.contains("data-state=\"yes\""), "{dom}");
    let dom = dom.split("<script").next().expect("the part before the script");
    for words in ["Pool main", "rendezvous", "n0", "25.0 %", "is down"] {
        assert!(dom.contains(words), "{words}: {dom}");
    }
    assert!(
        !dom.contains("expected HOST:PORT"),
        "a refused request is no error of the file"
    );
    assert!(
        dom.contains("&lt;b&gt;gone&lt;/b&gt;") && !dom.contains("<b>gone"),
        "a name is text"
    );
    assert!(!dom.contains("NaN") && !dom.contains("undefined"), "{dom}");
}

#[test]
#[ignore = "needs chromium"]
fn the_page_shows_what_is_known_of_the_database() {
    let nodes = Nodes::start(1);
    let directory = tempfile::tempdir().expect("a folder");
    let rules = directory.path().join("rules.toml");
    std::fs::write(&rules, "[[rule]]\ntable = \"users\"\nkeys = [\"user:{id}\"]\n").expect("written");
    let rules = rules.display().to_string();
    let router = router(&["--sharded", &nodes.list(), "--invalidation-rules", &rules]);
    let admin = router.admin_addr().expect("an admin side");
    let event = r#"{"op": "d", "source": {"schema": "public", "table": "users"}, "before": {"id": 7}}"#;
    let (status, said) = http(admin, "POST", "/changes", event);
    assert_eq!(status, 200, "{said}");
    let Some(rendered) = browser::render(format!("http://{admin}/"), &[]) else {
        return;
    };
    let dom = rendered.without_messages();
    let dom = dom.split("<script").next().expect("the part before the script");
    assert!(dom.contains("Rows that changed"), "{dom}");
    assert!(!dom.contains("NaN") && !dom.contains("undefined"), "{dom}");
}
