//! The operator's speed, its failover, and its load on the API server. The time limits need an idle machine.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::super::{Suite, is_ready};
use super::chart;
use super::fixture::{AS_INSTALLED, Fixture, Launch, READY, bucket, buckets, condition};
use crate::process::{Running, Streams, capture};
use crate::{clock, http, ports};

/// The limit for a standby to take over from a killed leader, in seconds.
const FAIL_OVER_SECONDS_MAX: f64 = 25.0;
/// The limit for the median time from `kubectl apply` to `Ready`, in seconds.
const READY_SECONDS_MAX: f64 = 3.0;
/// The limit for many Buckets to become ready, in seconds.
const FLOOD_SECONDS_MAX: f64 = 60.0;

/// Runs every scenario.
pub fn scenarios(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    suite.check("a standby finishes the buckets of a killed leader", |suite| leader_failover(fixture, suite))?;
    suite.check("the steady state writes only usage updates", |suite| steady_state(fixture, suite))?;
    suite.check("a Bucket becomes ready within seconds", |suite| time_to_ready(fixture, suite))?;
    suite.check("many Buckets become ready within a minute without errors", |suite| flood(fixture, suite))
}

/// How many Buckets are applied at once.
fn many(suite: &Suite<'_, '_>) -> usize {
    if suite.context.long { 500 } else { 60 }
}

/// Kills the leader while it creates many buckets, and checks that the standby finishes them.
fn leader_failover(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let many = many(suite);
    let list = buckets((0..many).map(|number| bucket(&format!("many-{number}"), &Value::Null)));
    std::fs::write(suite.scratch.join("many.json"), list.to_string())?;
    let ready = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<(usize, usize)> {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io")?;
        let all = found["items"].as_array().context("a list")?;
        Ok((all.iter().filter(|one| condition(one, "Ready").status == "True").count(), all.len()))
    };
    // The standby, like the chart's second replica.
    let port = ports::port();
    let lease = format!("lease cairn-operator --namespace {}", chart::NAMESPACE);
    let holder = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<Value> {
        Ok(fixture.get(suite, chart::NAMESPACE, &lease)?["spec"]["holderIdentity"].clone())
    };
    Fixture::until("the first operator leads", || Ok(holder(fixture, suite)?.is_string()))?;
    let listen = format!("127.0.0.1:{port}");
    let standby = fixture.launch(suite, &Launch { overrides: &[("--listen", &listen)], ..AS_INSTALLED })?;
    Fixture::until("the standby is running", || Ok(is_ready(port) || http::ask(port, "/healthz").is_some()))?;
    let first = holder(fixture, suite)?;
    let (before, _) = ready(fixture, suite)?;
    let mut apply = fixture.command(suite, "kubectl apply -f many.json");
    let mut apply = Running::start(&mut apply, Streams::to_log(&suite.context.log)?)?;
    Fixture::until("some are ready", || Ok(ready(fixture, suite)?.0 > before))?;
    drop(fixture.operator.take());
    let started = clock::now();
    fixture.operator = Some(standby);
    fixture.metrics_port = port;
    let (then, _) = ready(fixture, suite)?;
    let all = before + many;
    ensure!(then < all, "all {all} were ready before the kill, so nothing was tested");
    Fixture::until("the standby has taken over", || Ok(holder(fixture, suite)? != first))?;
    let waited = started.elapsed().as_secs_f64();
    ensure!(waited < FAIL_OVER_SECONDS_MAX, "the failover took {waited:.1} s");
    ensure!(apply.wait(suite.context.deadline)?.success(), "kubectl failed");
    Fixture::until("all are ready", || Ok(ready(fixture, suite)? == (all, all)))?;
    let took = started.elapsed().as_secs_f64();
    suite
        .context
        .say(&format!("{then} of {all} were ready at the kill; failover after {waited:.1} s; all ready after {took:.1} s"))?;
    // Keys that the killed operator created but did not write to a Secret must have been revoked.
    let of_default = fixture.permanent_keys(suite, "default.test")?.len();
    ensure!(of_default == all, "{of_default} keys for {all} buckets");
    Ok(())
}

/// Counts API writes while buckets are in use but no resource changes.
fn steady_state(fixture: &mut Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let key = fixture.default_key(suite, "my-data")?;
    let all = |fixture: &Fixture, suite: &Suite<'_, '_>| -> anyhow::Result<Vec<Value>> {
        let found = fixture.get(suite, "default", "buckets.apps.cozystack.io")?;
        found["items"].as_array().cloned().context("a list")
    };
    ensure!(is_ready(fixture.metrics_port), "the operator is not ready");
    fixture.stop_operator()?;
    let before = all(fixture, suite)?;
    let written = writes(fixture, suite, &WRITTEN)?;
    let leases = writes(fixture, suite, &["leases"])?;
    ensure!(written > 0 && leases > 0, "the API server's metrics count no writes");
    // A restarted operator reconciles every Bucket.
    fixture.start_operator(suite)?;
    let started = clock::now();
    let mut seen = 0;
    let duration = Duration::from_secs(if suite.context.long { 10 } else { 4 });
    while seen < before.len() as u64 || started.elapsed() < duration {
        key.put(suite, "my-data/again")?.ok()?;
        sleep(Duration::from_secs(1));
        seen = fixture.metric("cairn_operator_reconciliations_total").ok().flatten().unwrap_or(0);
        ensure!(started.elapsed() < Duration::from_secs(60), "reconciled only {seen} of {} Buckets", before.len());
    }
    let after = all(fixture, suite)?;
    let written = writes(fixture, suite, &WRITTEN)?.saturating_sub(written);
    // The operator acquires its Lease once and renews it every 3 s. The API server renews its own every 10 s.
    let seconds = started.elapsed().as_secs();
    let leases = writes(fixture, suite, &["leases"])?.saturating_sub(leases);
    let most = seconds / 3 + seconds / 10 + 3;
    ensure!(leases <= most, "Leases were written {leases} times, expected at most {most}");
    let mut usage_updates = 0;
    for (before, after) in before.iter().zip(&after) {
        if before["metadata"]["resourceVersion"] == after["metadata"]["resourceVersion"] {
            continue;
        }
        usage_updates += 1;
        let without_usage = |one: &Value| (one["spec"].clone(), one["status"]["conditions"].clone());
        let observed = |one: &Value| one["status"]["usage"]["observed"].clone();
        ensure!(without_usage(before) == without_usage(after) && observed(before) != observed(after), "{before} became {after}");
    }
    ensure!(before.len() == after.len() && written <= usage_updates, "{written} writes, but only {usage_updates} usage updates");
    Ok(())
}

/// The resources that an operator writes, apart from its Lease.
const WRITTEN: [&str; 5] = ["buckets", "secrets", "events", "namespaces", "configmaps"];

/// Returns the number of writes to these resources since the API server started.
fn writes(fixture: &Fixture, suite: &Suite<'_, '_>, resources: &[&str]) -> anyhow::Result<u64> {
    let metrics = capture(&mut fixture.cluster.kubectl(suite, "get --raw /metrics"))?;
    let is_write = |line: &&str| {
        let has = |label: &str, values: &[&str]| values.iter().any(|value| line.contains(&format!("{label}=\"{value}\"")));
        line.starts_with("apiserver_request_total{")
            && has("verb", &["POST", "PUT", "PATCH", "APPLY", "DELETE", "DELETECOLLECTION"])
            && has("resource", resources)
    };
    let counts = metrics.lines().filter(is_write).filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
    Ok(counts.sum())
}

/// Measures the time from `kubectl apply` to `Ready`, for one Bucket at a time.
fn time_to_ready(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let mut seconds = Vec::new();
    for number in 0..7 {
        let started = clock::now();
        fixture.apply(suite, "default", &bucket(&format!("quick-{number}"), &Value::Null))?;
        fixture.shell(suite, &format!("{READY}/quick-{number}"))?;
        seconds.push(started.elapsed().as_secs_f64());
    }
    seconds.sort_by(f64::total_cmp);
    suite.context.say(&format!("seconds from apply to ready: {seconds:.1?}"))?;
    ensure!(seconds[seconds.len() / 2] < READY_SECONDS_MAX, "the median exceeds {READY_SECONDS_MAX} s");
    Ok(())
}

fn flood(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let many = many(suite);
    fixture.shell(suite, "kubectl create namespace flood")?;
    let list = buckets((0..many).map(|number| bucket(&format!("one-{number}"), &Value::Null)));
    std::fs::write(suite.scratch.join("flood.json"), list.to_string())?;
    let started = clock::now();
    fixture.shell(suite, "kubectl --namespace flood apply -f flood.json > applied")?;
    let applied = started.elapsed().as_secs_f64();
    Fixture::until("all are ready", || {
        let found = fixture.get(suite, "flood", "buckets.apps.cozystack.io")?;
        let all = found["items"].as_array().context("a list")?;
        Ok(all.len() == many && all.iter().all(|one| condition(one, "Ready").status == "True"))
    })?;
    let took = started.elapsed().as_secs_f64();
    suite.context.say(&format!("applied {many} Buckets in {applied:.1} s; all were ready after {took:.1} s"))?;
    ensure!(took < FLOOD_SECONDS_MAX, "that is more than {FLOOD_SECONDS_MAX} s");
    ensure!(fixture.metric("cairn_operator_buckets_failing")? == Some(0), "some Buckets are failing");
    let events = fixture.get(suite, "flood", "events.events.k8s.io")?;
    ensure!(events["items"].as_array().is_some_and(Vec::is_empty), "there are warnings: {events}");
    Ok(())
}
