//! Runs the suites of the client tools through the lab's load balancer.

use std::process::Command;

use anyhow::Context as _;

use super::{ROUND_TRIP_MS, Suite};
use crate::lab::plan::{Place, ports};
use crate::lab::{namespaces, wire};
use crate::provision::Unavailable;
use crate::{process, pytest, steps};

impl Suite<'_, '_> {
    /// Runs the suite with this name in the clients' network.
    pub fn client_suite(&mut self, name: &str) -> anyhow::Result<()> {
        let step = steps::all().find(|step| step.name == name).with_context(|| format!("there is no suite {name}"))?;
        // That network reaches no registry.
        for tool in step.needs {
            tool.provide(self.context).context(Unavailable(tool.name))?;
        }
        let mut command = Command::new("nsenter");
        let namespace = namespaces::path(&self.name()?.namespace(Place::Client));
        command.arg(format!("--net={}", namespace.display())).arg("--").arg(process::own_program());
        command.args(["test", "--no-build", "--only", name]).current_dir(self.context.workspace.root());
        command.env("CAIRN_TEST_ENDPOINT", format!("http://{}:{}", Place::Client.address(), ports::S3));
        command.env("CAIRN_TEST_BINARY", self.context.cairn()).env_remove(pytest::ONLY);
        // The tools send thousands of small sequential requests, so lower the latency.
        wire::ask(self.name()?, "round-trip 1")?;
        self.context.run(&mut command)?;
        wire::ask(self.name()?, &format!("round-trip {ROUND_TRIP_MS}")).map(drop)
    }
}
