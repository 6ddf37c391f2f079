//! A change of a policy, an ACL or a public access block takes effect on every gateway within a second (R3).

use std::fs::File;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::{RECOVERY_SECONDS_MAX, Suite};
use crate::clock;
use crate::lab::plan::{Zone, ports};
use crate::process::{Running, Streams};
use crate::provision::BOTO3;

/// How long a gateway may use the old settings.
const STALE_SECONDS_MAX: f64 = 1.0;

impl Suite<'_, '_> {
    /// Makes each change at one gateway while clients send requests to all of them.
    pub fn access_changes(&mut self) -> anyhow::Result<()> {
        let output = self.scratch("output")?;
        let mut command = self.client(BOTO3.program(&self.context.workspace.tools()))?;
        command.arg(self.context.workspace.root().join("tests/cluster/lab/access_changes.py"));
        command.args(Zone::ALL.map(|zone| format!("http://{}", zone.at(ports::S3))));
        let streams = Streams { input: None, output: File::create(&output)?, errors: self.context.log.try_clone()? };
        let client = Running::start(&mut command, streams)?;
        let report = Self::client_report(client, &output, clock::now() + Duration::from_secs(RECOVERY_SECONDS_MAX))?;
        let changes = report.as_object().context("the client's report is not an object")?;
        let longest = changes.values().filter_map(serde_json::Value::as_f64).reduce(f64::max).context("nothing was changed")?;
        ensure!(longest < STALE_SECONDS_MAX, "a gateway used the old settings for another {longest:.2} s: {report}");
        self.context.say(&format!("       {} changes; the old settings applied for at most {longest:.2} s", changes.len()))
    }
}
