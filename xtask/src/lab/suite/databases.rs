//! A catalog sharded over two databases: its use with the AWS CLI, and a failover under load.

use anyhow::{Context as _, ensure};

use super::gateways::{Fault, Which};
use super::{Programs, ROUND_TRIP_MS, STATEMENT_SECONDS_MAX, Shape, Suite};
use crate::e2e::tree;
use crate::lab::database::{self, Target};
use crate::lab::http;
use crate::lab::plan::{Place, Zone, ports};
use crate::lab::stack::patroni;

/// Enough that both databases get buckets.
const BUCKETS_MAX: usize = 8;
/// Too large to be stored inline, and large enough for a multipart upload.
const LARGE_BYTES: usize = 9 << 20;

impl Suite<'_, '_> {
    /// Runs in a separate lab.
    pub fn sharded_catalog(&mut self) -> anyhow::Result<()> {
        let shape = Shape { databases: 2, round_trip_ms: ROUND_TRIP_MS, ..Shape::default() };
        self.in_new_lab("two", shape, &Programs::of(self.context), Self::check_sharded_catalog)
    }

    /// Runs in a separate lab. Both databases are schemas of one PostgreSQL cluster, so the first database fails over too.
    pub fn second_database_fails_over(&mut self) -> anyhow::Result<()> {
        let shape = Shape { databases: 2, spare_first_database: true, round_trip_ms: ROUND_TRIP_MS, ..Shape::default() };
        self.in_new_lab("two", shape, &Programs::of(self.context), |suite| {
            suite.gate_protects()?;
            suite.under_load(Fault::Kill, Which::Primary)?;
            ensure!(suite.buckets_in("cairn_1")? == 1, "the clients' bucket is not in the second database");
            let status = suite.administer(Zone::Gland, &["catalog", "status"])?;
            ensure!(status["further"][0]["mayLack"] == false, "the second database awaits a review: {status}");
            suite.audit()
        })
    }

    /// The number of bucket rows in a schema.
    fn buckets_in(&self, schema: &str) -> anyhow::Result<usize> {
        let login = database::Login { user: patroni::USER, database: patroni::USER };
        let statement = format!("SELECT count(*) FROM {schema}.buckets");
        let timeout = std::time::Duration::from_secs(STATEMENT_SECONDS_MAX);
        let count = database::run(self.name()?, Place::Client, Target::Primary, login, &statement, timeout)?;
        count.parse().with_context(|| format!("{schema} has {count:?} buckets"))
    }

    /// The chunks written by all gateways, from their metrics.
    fn chunks_written(&self) -> anyhow::Result<u64> {
        let mut chunks = 0;
        for zone in Zone::ALL {
            let metrics = http::get(self.name()?, Place::Zone(zone), zone.at(ports::METRICS), "/metrics")?.body;
            let metrics = String::from_utf8(metrics)?;
            let line = metrics.lines().find_map(|line| line.strip_prefix("cairn_chunks_written_total{result=\"safe\"} "));
            chunks += line.with_context(|| format!("no chunks are counted in {metrics}"))?.parse::<u64>()?;
        }
        Ok(chunks)
    }

    fn check_sharded_catalog(&mut self) -> anyhow::Result<()> {
        let mut names = Vec::new();
        let buckets_min = self.size(2, BUCKETS_MAX);
        for number in 0..BUCKETS_MAX {
            names.push(format!("divided-{number}"));
            self.aws(&["s3", "mb", &format!("s3://divided-{number}")])?;
            // Each database must have a bucket.
            if names.len() >= buckets_min && (1..names.len()).contains(&self.buckets_in("cairn_1")?) {
                break;
            }
        }
        let buckets = names.len();
        let named = self.buckets_in("cairn")?;
        let further = self.buckets_in("cairn_1")?;
        ensure!(named == buckets, "the first database names {named} buckets");
        ensure!((1..buckets).contains(&further), "the second one has {further} of {buckets} buckets");
        self.context.say(&format!("       {further} of {buckets} buckets in the second database"))?;

        let put = self.scratch("divided")?;
        let got = self.scratch("got")?;
        std::fs::write(&put, vec![7; LARGE_BYTES])?;
        for (place, name) in names.iter().enumerate() {
            let written = self.chunks_written()?;
            self.aws(&["s3", "cp", "--quiet", &put.to_string_lossy(), &format!("s3://{name}/put")])?;
            ensure!(self.chunks_written()? > written, "the metrics omit the database of {name}");
            // Copy from each bucket to the next, so that some copies cross databases.
            if let Some(before) = place.checked_sub(1).and_then(|before| names.get(before)) {
                self.aws(&["s3", "cp", "--quiet", &format!("s3://{before}/put"), &format!("s3://{name}/copied")])?;
                self.aws(&["s3", "cp", "--quiet", &format!("s3://{name}/copied"), &got.to_string_lossy()])?;
                ensure!(tree::same_bytes(&put, &got)?, "the copy in {name} has other bytes");
            }
        }
        let listed = self.administer(Zone::Gland, &["bucket", "list"])?;
        let objects = |bucket: &serde_json::Value| bucket["usage"]["objects"].as_u64();
        let counts: Vec<Option<u64>> = listed["items"].as_array().context("the buckets")?.iter().map(objects).collect();
        ensure!(counts.len() == buckets && counts.iter().skip(1).all(|count| *count == Some(2)), "{listed}");
        for name in &names[..buckets / 2] {
            self.aws(&["s3", "rb", "--force", &format!("s3://{name}")])?;
        }
        ensure!(self.buckets_in("cairn")? == buckets - buckets / 2, "a name of a removed bucket is left");
        self.audit()
    }
}
