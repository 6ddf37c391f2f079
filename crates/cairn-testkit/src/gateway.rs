//! Starts and stops the real binary as a gateway. The functions block the thread.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use cairn_disk::SystemClock;
use rustix::process::Signal;

use crate::polling::Wait;
use crate::process::Process;
use crate::s3_client::S3Client;

const START: Wait = Wait::up_to(Duration::from_secs(90)).every(Duration::from_millis(5));
const STOP: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(5));

/// A running gateway. It is killed when dropped.
pub struct Gateway {
    /// The gateway's process.
    pub process: Process,
    /// What the gateway has printed at its start.
    pub banner: String,
    output_file: PathBuf,
}

impl Gateway {
    /// Runs a `cairn serve` command and waits for the banner. The gateway prints to the file `output` in `directory`, and appends
    /// its log to the file `log` there.
    ///
    /// # Errors
    /// If the gateway refuses to start. The error has the log of this start.
    pub fn start(serve: &mut Command, directory: &Path) -> Result<Self, String> {
        let output_file = directory.join("output");
        let log_file = directory.join("log");
        let log = File::options().append(true).create(true).open(&log_file).expect("a log file");
        let logged_before = log.metadata().expect("a log file").len() as usize;
        serve.stdout(File::create(&output_file).expect("an output file")).stderr(log);
        let mut process = Process::spawn(serve);

        let banner = START.until_blocking("the gateway starts", || {
            if let Some(status) = process.exit_status() {
                let log = read(&log_file).split_off(logged_before);
                assert_eq!(status.code(), Some(1), "{}{log}", read(&output_file));
                return Some(Err(log));
            }
            let output = read(&output_file);
            // The last line of the banner says how to stop the gateway.
            let is_complete = output.contains("Ctrl-C") && output.ends_with('\n');
            is_complete.then_some(Ok(output))
        })?;
        Ok(Self { process, banner, output_file })
    }

    /// A client with the root key that the gateway keeps in this data directory.
    pub fn root_client(&self, data: &Path) -> S3Client {
        let address = address_after(&self.banner, "Cairn serves S3 at ").expect("the S3 address");
        let credentials = read(&data.join("root-credentials"));
        let value = |name: &str| {
            let line = credentials.lines().find(|line| line.starts_with(name)).expect(name);
            line.split('=').nth(1).expect(name).trim().to_owned()
        };
        S3Client {
            address,
            host: address.to_string(),
            access_key_id: value("aws_access_key_id"),
            secret_access_key: value("aws_secret_access_key"),
            region: "us-east-1".to_owned(),
            clock: Arc::new(SystemClock::new()),
        }
    }

    /// Sends SIGTERM and waits until the shutdown has begun.
    pub fn begin_to_stop(&self) {
        self.process.signal(Signal::TERM);
        STOP.until_blocking("the shutdown begins", || read(&self.output_file).contains("Stopping"));
    }

    /// Sends SIGTERM, asserts a clean shutdown, and returns all that the gateway has printed.
    pub fn stop(mut self) -> String {
        self.process.signal(Signal::TERM);
        let status = STOP.until_blocking("the gateway stops", || self.process.exit_status());
        let output = read(&self.output_file);
        assert!(status.success() && output.contains("Stopped."), "{status}: {output}");
        output
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(self) {
        drop(self.process);
    }
}

/// The address of the URL that follows this text in a gateway's banner.
pub fn address_after(banner: &str, text: &str) -> Option<SocketAddr> {
    let (_, rest) = banner.split_once(text)?;
    let (_, after_scheme) = rest.split_once("://").expect("a URL");
    let address = after_scheme.split([' ', '/', '\n']).next().expect("an address");
    Some(address.trim_end_matches('.').parse().expect("an address"))
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
