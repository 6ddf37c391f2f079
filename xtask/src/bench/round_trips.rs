//! The latency of single requests in the lab, in round trips between datacentres. It includes CPU and disk time.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use anyhow::ensure;
use serde_json::{Value, json};

use super::cases::{Case, KIB, Kind, MIB, Operation};
use super::clusters::Gateway;
use super::report::median;
use super::subject::Subject;
use crate::lab::plan::Zone;
use crate::lab::{database, wire};
use crate::steps::Context;

const ROUND_TRIP_MS: f64 = 40.0;
/// Where the client and its gateway are, and the most round trips that a PUT may take there.
const LOCATIONS: [(&str, f64); 2] = [("in the primary's datacentre", 2.3), ("in another datacentre", 3.3)];

pub struct RoundTrips {
    /// The measured duration of one round trip.
    link_ms: f64,
    /// The median latency of each operation in each of the [`LOCATIONS`], in round trips.
    latencies: BTreeMap<Operation, [f64; 2]>,
}

/// The median latency of single requests from a client in one datacentre to the gateway in another, or in the same one.
fn latency_ms(
    context: &mut Context<'_>,
    cairn: &mut Subject<'_, Gateway>,
    client: Zone,
    gateway: Zone,
    operation: Operation,
    round: usize,
) -> anyhow::Result<f64> {
    cairn.endpoint.client = client;
    cairn.endpoint.zone = gateway;
    let series = if operation.kind == Kind::Put { format!("{}-{round}", gateway.name()) } else { "single".to_owned() };
    let measured = cairn.measure(context, Case { operation, connections: 1 }, &series)?;
    ensure!(measured.failed == 0, "{}: {} requests failed", operation.title(), measured.failed);
    Ok(measured.p50_ms)
}

impl RoundTrips {
    /// Measures the cases whose latency depends on distance more than on throughput. The lab keeps the longer round trip.
    pub fn measure(
        context: &mut Context<'_>,
        cairn: &mut Subject<'_, Gateway>,
        cases: &[Case],
        rounds: usize,
    ) -> anyhow::Result<Self> {
        let lab = cairn.endpoint.lab.name().clone();
        wire::ask(&lab, &format!("round-trip {ROUND_TRIP_MS}"))?;
        let near = database::primary(&lab)?;
        let far = cairn.endpoint.zone;
        // The proxy's timers fire late, so measure what the link adds to one small request.
        let small = Operation { kind: Kind::Get, bytes: 4 * KIB };
        let local_ms = latency_ms(context, cairn, near, near, small, 0)?;
        let link_ms = latency_ms(context, cairn, far, near, small, 0)? - local_ms;
        let operations = cases.iter().map(|case| case.operation).filter(|operation| match operation.kind {
            Kind::Put => operation.bytes <= MIB,
            Kind::Get => operation.bytes == 256 * KIB,
            kind => kind == Kind::List,
        });
        let mut samples: BTreeMap<_, [Vec<f64>; 2]> = operations.map(|operation| (operation, Default::default())).collect();
        for round in 0..rounds {
            println!("single requests, round {}", round + 1);
            for (&operation, of_zones) in &mut samples {
                for (zone, of_zone) in [near, far].into_iter().zip(of_zones) {
                    of_zone.push(latency_ms(context, cairn, zone, zone, operation, round)? / link_ms);
                }
            }
        }
        let medians = samples.into_iter().map(|(operation, all)| (operation, all.map(|all| median(all).unwrap_or_default())));
        Ok(Self { link_ms, latencies: medians.collect() })
    }

    pub fn markdown(&self) -> String {
        let [(near, _), (far, _)] = LOCATIONS;
        let link_ms = self.link_ms;
        let mut out =
            format!("| Single request, {link_ms:.1} ms apart | Round trips {near} | Round trips {far} |\n|---|--:|--:|\n");
        for (operation, [near, far]) in &self.latencies {
            let _ = writeln!(out, "| {} | {near:.2} | {far:.2} |", operation.title());
        }
        out
    }

    pub fn json(&self) -> Value {
        self.latencies
            .iter()
            .map(|(operation, [near, far])| (operation.title(), json!({"primary": near, "other": far})))
            .collect()
    }

    /// Describes each missed target.
    pub fn missed(&self) -> impl Iterator<Item = String> {
        self.latencies.iter().filter(|(operation, _)| operation.kind == Kind::Put).flat_map(|(operation, measured)| {
            measured.iter().zip(LOCATIONS).filter(|(trips, (_, limit))| *trips > limit).map(|(trips, (location, limit))| {
                format!("{} takes {trips:.2} round trips {location}, and the target is {limit}", operation.title())
            })
        })
    }
}
