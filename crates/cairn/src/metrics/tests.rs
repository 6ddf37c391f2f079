use std::collections::BTreeSet;
use std::fmt::Write;

use cairn_metrics::Kind;
use cairn_testkit::exposition;

use super::families::ALL;
use super::*;

const PAGE: &str = include_str!("../../../../docs/reference/metrics.md");

fn table() -> String {
    let mut table = String::from("| Metric and labels | Description |\n|---|---|\n");
    for family in ALL {
        let labels = if family.labels.is_empty() { String::new() } else { format!("<br>`{{{}}}`", family.labels.join(",")) };
        let kind = if family.kind.name() == "histogram" { "Histogram. " } else { "" };
        writeln!(table, "| `{}`{labels} | {kind}{} |", family.name, family.help).unwrap();
    }
    table
}

#[test]
fn the_reference_lists_every_metric() {
    let listed = PAGE.split("<!-- metrics: begin -->\n\n").nth(1).and_then(|rest| rest.split("\n<!-- metrics: end -->").next());
    assert_eq!(listed, Some(table().as_str()), "put this table into docs/reference/metrics.md:\n\n{}", table());
}

#[test]
fn names_follow_prometheus_conventions() {
    let names: BTreeSet<&str> = ALL.iter().map(|family| family.name).collect();
    assert_eq!(names.len(), ALL.len(), "a name is declared twice");
    for family in ALL {
        assert_eq!(family.kind == Kind::Counter, family.name.ends_with("_total"), "{}", family.name);
        assert!(family.name.starts_with("cairn_") || family.name.starts_with("process_"), "{}", family.name);
        assert!(!family.help.contains(['|', '\n']) && family.help.ends_with('.'), "{}", family.name);
        assert!(!family.labels.contains(&"le"), "{}", family.name);
    }
}

#[tokio::test]
async fn metrics_are_served_before_the_store_is_open() {
    let metrics = Metrics::new(Admin::unopened(), Vec::new(), None);
    let response = metrics.respond(&Method::GET, "/metrics").await;
    assert_eq!(response.status(), StatusCode::OK);
    assert_eq!(response.headers()[http::header::CONTENT_TYPE], CONTENT_TYPE);
    let exposed = exposition::parse(&metrics.text().await).unwrap();
    assert!(exposed.value("cairn_ready", &[]) < 0.5);
    assert!(exposed.value("process_resident_memory_bytes", &[]) > 100_000.0);
    for (method, path, status) in [(Method::GET, "/", 404), (Method::POST, "/metrics", 405), (Method::HEAD, "/metrics", 200)] {
        assert_eq!(metrics.respond(&method, path).await.status().as_u16(), status, "{method} {path}");
    }
}
