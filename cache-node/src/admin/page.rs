//! The dashboard page and its JSON data.

use std::sync::LazyLock;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};
use service::charts::{Page, dashboard};

use crate::contents::MemoryReport;
use crate::node::Node;

/// Returns the complete HTML of the dashboard page.
pub(super) fn html() -> &'static str {
    static HTML: LazyLock<String> = LazyLock::new(|| {
        let body = include_str!("page.html").replace("{{dashboard}}", dashboard::BODY);
        let script = format!("{}{}", dashboard::SCRIPT, include_str!("page.js"));
        let page = Page {
            title: "Hearth cache-node",
            style: dashboard::STYLE,
            body: &body,
            script: &script,
        };
        page.html(&json!({}))
    });
    &HTML
}

/// The node's identity and current status.
pub(super) fn status(node: &Node, miss_sentence: Option<&str>) -> Value {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let port = node.config.listen.first().map(|listen| listen.address.port());
    let store = node.store.counters();
    let flash = node.flash.as_ref().map(|flash| flash.figures());
    json!({
        "host": host,
        "port": port,
        "version": service::version(),
        "uptime_seconds": node.uptime(),
        "is_stopping": node.is_draining(),
        "is_accepting": node.is_accepting(),
        "connections": node.connections.load(Ordering::Relaxed),
        "items": store.items,
        "memory_bytes": store.used_bytes,
        "memory_limit_bytes": node.memory_limit_bytes.load(Ordering::Relaxed),
        "evicted": store.evicted,
        "miss_sentence": miss_sentence,
        "flash": flash.map(|flash| json!({"items": flash.items, "bytes": flash.used_bytes})),
    })
}

/// The memory report and the hit rate forecast, as JSON.
pub(super) fn contents(report: &MemoryReport) -> Value {
    let forecast = report.forecast.as_ref().map(|forecast| {
        let prefixes = forecast.prefixes.iter().map(|(prefix, misses)| {
            json!({"prefix": prefix.escape_ascii().to_string(), "misses_per_second": misses})
        });
        json!({
            "limits_bytes": report.limits_bytes,
            "hit_rates": forecast.hit_rates,
            "misses_per_second": forecast.misses,
            "prefixes": prefixes.collect::<Vec<_>>(),
        })
    });
    json!({
        "contents": report.contents,
        "evicted_after": report.evicted_after,
        "evicted_after_seconds": report.evicted_after_seconds,
        "memory_limit_bytes": report.limit_bytes,
        "forecast": forecast,
    })
}
