//! Restores the catalog database from a backup, as docs/operations/clustered-backup.md describes, after the clusters have taken
//! later writes.

use std::time::Duration;

use anyhow::ensure;

use super::{RECOVERY_SECONDS_MAX, Suite};
use crate::e2e::tree;
use crate::lab::database::{self, Target};
use crate::lab::plan::{Place, Zone};
use crate::lab::stack::{gateway, patroni};
use crate::provision::AWS_CLI_1;
use crate::wait;

/// Too large to be stored inline.
const LARGE_BYTES: usize = 1 << 20;
/// Timeout for copying the database.
const COPY_SECONDS_MAX: u64 = 60;

impl Suite<'_, '_> {
    /// Stops all gateways, runs these statements as the superuser, and restarts the gateways.
    fn with_gateways_stopped(&self, statements: &[&str]) -> anyhow::Result<()> {
        let lab = self.lab()?;
        for zone in Zone::ALL {
            lab.kill(zone, Some(gateway::NAME))?;
        }
        let administrator = database::Login { user: patroni::ADMINISTRATOR, database: "postgres" };
        for statement in statements {
            // Retry until the killed gateways' connections are gone.
            wait::until("the database has no connections", RECOVERY_SECONDS_MAX, || {
                let timeout = Duration::from_secs(COPY_SECONDS_MAX);
                database::run(lab.name(), Place::Client, Target::Primary, administrator, statement, timeout).map(drop)
            })?;
        }
        Zone::ALL.into_iter().try_for_each(|zone| lab.heal(zone))
    }

    /// Writes an object filled with this byte through the load balancer.
    fn put_large(&mut self, key: &str, byte: u8) -> anyhow::Result<()> {
        let file = self.scratch(key)?;
        std::fs::write(&file, vec![byte; LARGE_BYTES])?;
        self.aws(&["s3", "cp", "--quiet", &file.to_string_lossy(), &format!("s3://restored/{key}")])
    }

    fn is_as_put(&mut self, key: &str) -> anyhow::Result<()> {
        let put = self.scratch(key)?;
        let got = self.scratch("got")?;
        self.aws(&["s3", "cp", "--quiet", &format!("s3://restored/{key}"), &got.to_string_lossy()])?;
        ensure!(tree::same_bytes(&put, &got)?, "{key} has other bytes");
        Ok(())
    }

    /// Ends the review that a restored store must await.
    pub(super) fn review(&self) -> anyhow::Result<()> {
        let status = self.administer(Zone::Gland, &["catalog", "status"])?;
        ensure!(status["mayLack"] == true, "the store awaits no review: {status}");
        let mut reviewed = vec!["catalog".to_owned(), "reviewed".to_owned(), status["generation"].to_string()];
        if !status["unattested"].is_null() {
            reviewed.extend(["--timeline".to_owned(), status["unattested"].to_string()]);
        }
        let reviewed: Vec<&str> = reviewed.iter().map(String::as_str).collect();
        let status = self.administer(Zone::Gland, &reviewed)?;
        ensure!(status["mayLack"] == false, "{status}");
        Ok(())
    }

    /// Objects in the backup exist, later ones do not, and new writes do not collide with the later objects' chunks.
    pub fn restored(&mut self) -> anyhow::Result<()> {
        let user = patroni::USER;
        self.wait_until_healthy()?;
        self.aws(&["s3", "mb", "s3://restored"])?;
        self.put_large("before", 1)?;
        self.with_gateways_stopped(&[&format!("CREATE DATABASE backup OWNER {user} TEMPLATE {user}")])?;
        self.wait_until_healthy()?;
        for key in ["after", "later"] {
            self.put_large(key, 2)?;
        }
        self.with_gateways_stopped(&[
            &format!("DROP DATABASE {user} WITH (FORCE)"),
            &format!("CREATE DATABASE {user} OWNER {user} TEMPLATE backup"),
        ])?;
        // A gateway whose catalog is outdated is not ready until the takeover (P8).
        wait::until("the gateway has opened the store", RECOVERY_SECONDS_MAX, || {
            self.administer(Zone::Geneva, &["catalog", "status"]).map(drop)
        })?;
        let report = self.administer(Zone::Geneva, &["catalog", "restored"])?;
        ensure!(report["mayLack"] == true, "{report}");
        self.wait_until_healthy()?;
        self.is_as_put("before")?;
        let mut head = self.client(AWS_CLI_1.program(&self.context.workspace.tools()))?;
        let later = head.args(["s3api", "head-object", "--bucket", "restored", "--key", "later"]).output()?;
        let is_missing = String::from_utf8_lossy(&later.stderr).contains("(404)");
        ensure!(is_missing, "an object written after the backup is not reported missing: {later:?}");
        for (key, byte) in [("again", 3), ("once more", 4), ("and more", 5)] {
            self.put_large(key, byte)?;
            self.is_as_put(key)?;
        }
        self.review()?;
        self.audit()?;
        self.is_as_put("before")
    }
}
