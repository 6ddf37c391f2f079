//! Runs the nginx example from the reverse proxy guide in front of a gateway, and tests it with boto3 over TLS
//! (`tests/client_tools/proxy`).

use std::fs::File;
use std::net::TcpStream;

use anyhow::{Context as _, anyhow, ensure};

use super::service::{DOMAIN, Scheme};
use super::{Suite, boto3, certificate, with_schemes};
use crate::pages::{self, Kind};
use crate::process::{Running, Streams};
use crate::provision::{BOTO3, NGINX};
use crate::steps::Context;
use crate::{ports, wait};

const START_SECONDS_MAX: u64 = 120;
const GUIDE: &str = "docs/how-to/reverse-proxy.md";

/// Runs the suite. The gateway serves plain HTTP, and nginx terminates TLS.
pub fn run(context: &mut Context<'_>) -> anyhow::Result<()> {
    with_schemes(context, &[Scheme::Http], scenarios)
}

fn scenarios(suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let directory = suite.directory("nginx")?;
    let tls = certificate::make(&directory, &["127.0.0.1"])?;
    let port = ports::port();
    let mut example = example(suite)?;
    for (documented, local) in [
        ("10.0.1.10:9000", suite.service.endpoint().trim_start_matches("http://")),
        ("listen 443", &format!("listen 127.0.0.1:{port}")),
        ("s3.example.com", DOMAIN),
        ("/etc/nginx/tls/s3.pem", &tls.certificate.to_string_lossy()),
        ("/etc/nginx/tls/s3.key", &tls.key.to_string_lossy()),
    ] {
        ensure!(example.contains(documented), "the nginx example in {GUIDE} no longer contains {documented:?}");
        example = example.replace(documented, local);
    }
    // Relative paths keep everything that nginx writes inside its prefix directory.
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path {name};\n")).concat();
    let configuration = format!(
        "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr warn;\nevents {{}}\n\
         http {{\naccess_log off;\n{paths}{example}}}\n"
    );
    std::fs::write(directory.join("nginx.conf"), configuration)?;

    let log_path = directory.join("nginx.log");
    let mut command = suite.command(&NGINX.program(&suite.context.workspace.tools()));
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(&directory);
    let mut nginx = Running::start(&mut command, Streams::to_log(&File::create(&log_path)?)?)?;
    wait::until("nginx accepts connections", START_SECONDS_MAX, || {
        nginx.ensure_running()?;
        TcpStream::connect(("127.0.0.1", port))?;
        Ok(())
    })
    .with_context(|| format!("nginx did not start: {}", std::fs::read_to_string(&log_path).unwrap_or_default()))?;

    boto3::run_tests(suite, &BOTO3, "client_tools/proxy", &format!("https://127.0.0.1:{port}"), Some(&tls.authority))?;
    nginx.stop()?;
    // nginx logs a warning for each body that it buffers in a file.
    suite.check("nginx streams every body and logs no error", |_| {
        let log = std::fs::read_to_string(&log_path)?;
        ensure!(log.is_empty(), "{log}");
        Ok(())
    })
}

/// Reads the nginx example from the guide.
fn example(suite: &Suite<'_, '_>) -> anyhow::Result<String> {
    let guide =
        std::fs::read_to_string(suite.context.workspace.root().join(GUIDE)).with_context(|| format!("cannot read {GUIDE}"))?;
    let blocks = pages::blocks(&guide).map_err(|(line, problem)| anyhow!("{GUIDE}:{line}: {problem}"))?;
    let block = blocks.into_iter().find(|block| block.kind == Kind::Run("nginx".to_owned()));
    Ok(block.with_context(|| format!("{GUIDE} has no nginx example"))?.text)
}
