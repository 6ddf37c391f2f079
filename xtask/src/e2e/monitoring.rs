//! Checks the alerting rules and the Grafana dashboard with promtool, against the series that a real gateway exports.

use std::fs::File;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::service::Scheme;
use super::{Suite, page, with_service};
use crate::process::{Streams, capture};
use crate::provision::{CURL, HELM, MC, PROMTOOL};
use crate::steps::Context;
use crate::{http, ports, wait};

/// The labels of a gateway in the rules file, and in the release that this suite renders.
const PLAIN: &str = r#"job="cairn""#;
const RELEASE: &str = r#"job="check-cairn-metrics", namespace="storage""#;
/// The same for the operator.
const OPERATOR: [&str; 2] = [r#"job="cairn-operator""#, r#"job="check-cairn-operator-metrics", namespace="storage""#];
/// The same for the COSI driver.
const COSI: [&str; 2] = [r#"job="cairn-cosi""#, r#"job="check-cairn-cosi-metrics", namespace="storage""#];

/// Runs every scenario.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    let read = |path| std::fs::read_to_string(context.workspace.root().join(path));
    let rules = read("charts/cairn/files/alerts.yaml")?;
    let cases = read("tests/cluster/monitoring/alerts.yaml")?;
    let runbooks = read("docs/operations/runbooks.md")?;
    let port = ports::port();
    // Only a gateway with TLS exports the certificate's metrics.
    with_service(context, Scheme::Https, &["--metrics-listen", &format!("127.0.0.1:{port}")], |suite| {
        let (chart_rules, dashboard) = render(suite)?;
        let scraped = scrape(suite, port)?;
        suite.check("each alert has a test and a runbook", |_| {
            for name in rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")) {
                ensure!(cases.contains(&format!("\"{name}\"")), "{name} has no test");
                ensure!(runbooks.contains(&format!("### {name}\n")), "{name} has no runbook");
            }
            Ok(())
        })?;
        suite.check("the alerts fire", |suite| test_rules(suite, &rules, &cases))?;
        suite.check("the chart's alerts fire", |suite| {
            test_rules(
                suite,
                &chart_rules,
                &cases.replace(PLAIN, RELEASE).replace(OPERATOR[0], OPERATOR[1]).replace(COSI[0], COSI[1]),
            )
        })?;
        suite.check("promtool accepts the gateway's metrics", |suite| {
            let path = suite.scratch.join("scraped");
            std::fs::write(&path, &scraped)?;
            let streams = Streams { input: Some(File::open(path)?), ..Streams::to_log(&suite.context.log)? };
            suite.stream(&mut promtool(suite, "check metrics"), streams)
        })?;
        suite.check("each selector of the alerts matches a series", |suite| {
            expect_data(suite, &scraped, &selectors(&chart_rules)?)
        })?;
        suite.check("each query of the dashboard returns data", |suite| expect_data(suite, &scraped, &queries(&dashboard)?))
    })
}

fn promtool(suite: &Suite<'_, '_>, arguments: &str) -> Command {
    let mut command = suite.command(&PROMTOOL.program(&suite.context.workspace.tools()));
    command.args(arguments.split(' '));
    command
}

/// Returns the rules and the dashboard as the chart installs them.
fn render(suite: &Suite<'_, '_>) -> anyhow::Result<(String, Value)> {
    let mut helm = suite.command(&HELM.program(&suite.context.workspace.tools()));
    helm.args(["template", "check", "--namespace=storage"]).arg(suite.context.workspace.root().join("charts/cairn"));
    let manifests =
        capture(helm.arg("--set=image.repository=cairn,metrics.prometheusRule.enabled=true,metrics.dashboard.enabled=true"))?;
    let last_field = |kind: &str, field: &str| {
        let mut of_kind = manifests.split("\n---\n").filter(|manifest| manifest.contains(&format!("\nkind: {kind}\n")));
        of_kind.find_map(|manifest| Some(manifest.split_once(field)?.1)).with_context(|| format!("no {kind} has {field:?}"))
    };
    // This Service gives the job its name.
    last_field("Service", "name: check-cairn-metrics\n")?;
    Ok((last_field("PrometheusRule", "\nspec:")?.to_owned(), serde_json::from_str(last_field("ConfigMap", "cairn.json: |")?)?))
}

/// Uses a bucket, because some series exist only after a request, and returns the gateway's metrics.
fn scrape(suite: &mut Suite<'_, '_>, port: u16) -> anyhow::Result<String> {
    let script = r#"export SSL_CERT_FILE="$CA"
        mc alias set cairn "$ENDPOINT" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY"
        mc mb cairn/photos; head -c 1M /dev/zero > photo; mc cp --quiet photo cairn/photos
        for action in ListUsers ListRoles; do
            curl -sS --cacert "$CA" --aws-sigv4 aws:amz:us-east-1:iam -u "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
                -d "Action=$action&Version=2010-05-08" "$ENDPOINT/"
        done
        cairn admin tenant set default --size 1GiB
        cairn admin tenant create leaving; cairn admin tenant terminate leaving --apply"#;
    let [mc, curl] = [MC, CURL].map(|tool| tool.program(&suite.context.workspace.tools()).with_file_name(""));
    suite.output(
        page::shell(suite, &[&mc, &suite.context.cairn().with_file_name(""), &curl], script)
            .env("CAIRN_DATA", suite.scratch.join("data")),
    )?;
    // A gateway omits the values that it could not read in time, which happens on a busy machine.
    let awaited = ["cairn_bucket_bytes{", "cairn_zone_free_bytes{", "cairn_repair_known 1", "cairn_catalog_needs_review 0"];
    let of_tenants = ["cairn_tenant_quota_bytes{", "cairn_tenant_deletion_timestamp_seconds{"];
    Ok(scrape_until(port, "/metrics", &awaited)? + &scrape_until(port, "/metrics/buckets", &of_tenants)?)
}

fn scrape_until(port: u16, path: &str, awaited: &[&str]) -> anyhow::Result<String> {
    let mut response = String::new();
    wait::until(&format!("the gateway's {path} is complete"), 120, || {
        response = http::ask(port, path).context("it does not respond")?;
        match awaited.iter().find(|name| !response.contains(**name)) {
            Some(name) => anyhow::bail!("it lacks {name}"),
            None => Ok(()),
        }
    })?;
    let (_, body) = response.split_once("\r\n\r\n").context("the response has no body")?;
    Ok(body.to_owned())
}

fn test_rules(suite: &mut Suite<'_, '_>, rules: &str, cases: &str) -> anyhow::Result<()> {
    std::fs::write(suite.scratch.join("rules.yaml"), rules)?;
    std::fs::write(suite.scratch.join("cases.yaml"), cases)?;
    suite.output(&mut promtool(suite, "check rules rules.yaml"))?;
    suite.output(&mut promtool(suite, "test rules cases.yaml")).map(drop)
}

/// The selectors of the gateway's metrics in `text`. Fails for one that is not limited to the release.
fn selectors(text: &str) -> anyhow::Result<Vec<String>> {
    let starts = text.match_indices("cairn_").chain(text.match_indices("process_"));
    // The scraped gateway is embedded and has no slow disk, so it lacks these.
    let others = [
        "cairn_operator_",
        "cairn_cosi_",
        "cairn_catalog_restorable_",
        "cairn_catalog_backup_",
        "cairn_catalog_database_",
        "cairn_catalog_gate_",
        "cairn_catalog_quorum_",
        "cairn_catalog_wal_",
        "cairn_catalog_stuck_",
        "cairn_placement_",
        "cairn_zone_slow_disk",
    ];
    let starts = starts.filter(|(start, _)| !others.iter().any(|other| text[*start..].starts_with(other)));
    let all = starts.map(|(start, _)| text[start..].split_inclusive('}').next().unwrap_or_default());
    // The release's operator and COSI driver export the metrics of their own logs.
    let is_of_another_program = |selector: &str| {
        selector.starts_with("cairn_log_")
            && ["\"check-cairn-operator", "\"check-cairn-cosi"].iter().any(|job| selector.contains(job))
    };
    let found = all.filter(|selector| !is_of_another_program(selector)).map(|selector| {
        let matchers = selector.trim_start_matches(|character: char| character.is_ascii_alphanumeric() || character == '_');
        ensure!(matchers.starts_with('{') && matchers.contains("\"check-cairn-metrics\""), "no job matcher: {selector}");
        Ok(selector.to_owned())
    });
    found.collect()
}

/// The queries of all panels and their selectors, with Grafana's variables replaced.
fn queries(dashboard: &Value) -> anyhow::Result<Vec<String>> {
    let mut all = Vec::new();
    for panel in dashboard["panels"].as_array().into_iter().flatten().filter(|panel| panel["type"] != "row") {
        for target in panel["targets"].as_array().with_context(|| format!("the panel {} has no query", panel["title"]))? {
            let query = target["expr"].as_str().context("a query has no expression")?;
            let query =
                query.replace("$namespace", "storage").replace("$job", "check-cairn-metrics").replace("$__rate_interval", "5m");
            all.extend(selectors(&query)?);
            // Grouping by a label that does not exist would still return data.
            let legend = target["legendFormat"].as_str().unwrap_or_default();
            for (label, _) in legend.split("{{").filter_map(|part| part.split_once("}}")) {
                all.push(format!("({query}) unless on ({label}) vector(1)"));
            }
            all.push(query);
        }
    }
    Ok(all)
}

/// Loads the scraped series into promtool, and fails unless each query has a result.
fn expect_data(suite: &mut Suite<'_, '_>, scraped: &str, queries: &[String]) -> anyhow::Result<()> {
    ensure!(!queries.is_empty(), "found no query to check");
    let samples = scraped.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    let series = samples.map(|(series, value)| {
        let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
        json!({ "series": format!("{name}{{{RELEASE}, instance=\"gateway\", {labels}"), "values": format!("0 {value}") })
    });
    let tests = queries.iter().map(|query| json!({ "expr": format!("absent({query})"), "eval_time": "1m", "exp_samples": [] }));
    let group =
        json!({ "interval": "1m", "input_series": series.collect::<Value>(), "promql_expr_test": tests.collect::<Value>() });
    test_rules(suite, "groups: []", &json!({ "rule_files": ["rules.yaml"], "tests": [group] }).to_string())
}
