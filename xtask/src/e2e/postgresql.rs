//! A temporary PostgreSQL server for one test, and a realistic database dump for backup tools.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::Suite;
use crate::process::{self, Running, Streams};
use crate::provision::POSTGRESQL;
use crate::steps::Context;
use crate::{clock, ports, wait};

/// How long the server may take to start, in seconds.
const START_SECONDS_MAX: u64 = 30;

/// Writes to `path` the dump of a database with a table of `rows` rows.
pub fn dump(suite: &mut Suite<'_, '_>, rows: u32, path: &Path) -> anyhow::Result<()> {
    let server = Postgresql::start(suite.context)?;
    let fill = format!(
        "CREATE TABLE accounts (id bigint PRIMARY KEY, name text NOT NULL, balance numeric, note bytea);
         INSERT INTO accounts SELECT n, 'Kunde ' || n || ' — «é»', n / 7.0, sha256(n::text::bytea) FROM generate_series(1, {rows}) n;"
    );
    suite.output(server.psql().args(["--command", &fill]))?;
    let streams = Streams { output: File::create(path)?, ..Streams::to_log(&suite.context.log)? };
    suite.stream(&mut server.program("pg_dump"), streams)
}

/// A server on loopback with one empty database. Dropping it stops the server and deletes its data.
pub struct Postgresql {
    programs: PathBuf,
    directory: PathBuf,
    port: u16,
    running: Option<Running>,
}

impl Postgresql {
    /// Starts a server and waits until it accepts connections.
    pub fn start(context: &mut Context<'_>) -> anyhow::Result<Self> {
        let port = ports::port();
        // PostgreSQL refuses to run as root, and its own user may not be able to read the checkout.
        let directory = std::env::temp_dir().join(format!("cairn-e2e-postgresql-{port}"));
        super::fresh_directory(&directory)?;
        let programs = POSTGRESQL.program(&context.workspace.tools()).with_file_name("");
        let mut server = Self { programs, directory, port, running: None };
        if is_root() {
            process::capture(Command::new("chown").arg("postgres").arg(&server.directory))?;
        }
        let initialize = ["--auth", "trust", "--username", "postgres", "--encoding", "UTF8", "--no-sync", "--pgdata", "data"];
        context.run(server.program("initdb").args(initialize))?;
        let mut serve = server.program("postgres");
        serve.args(["-D", "data", "-h", "127.0.0.1", "-k", "", "-c", "fsync=off", "-c", "max_locks_per_transaction=256"]);
        server.running = Some(Running::start(&mut serve, Streams::to_log(&context.log)?)?);
        let deadline = clock::now() + Duration::from_secs(START_SECONDS_MAX);
        wait::until("PostgreSQL is ready", START_SECONDS_MAX, || {
            process::run(&mut server.program("pg_isready"), &context.log, deadline)
        })?;
        Ok(server)
    }

    /// The libpq connection string of the database.
    pub fn connection(&self) -> String {
        format!("host=127.0.0.1 port={} user=postgres dbname=postgres", self.port)
    }

    /// `psql`, set to print bare values and to stop at the first error.
    pub fn psql(&self) -> Command {
        let mut command = self.program("psql");
        command.args(["--no-psqlrc", "--quiet", "--no-align", "--tuples-only", "--set", "ON_ERROR_STOP=1"]);
        command
    }

    /// A PostgreSQL program that connects to this server. It runs as the user `postgres` if the tests run as root.
    pub fn program(&self, name: &str) -> Command {
        let path = self.programs.join(name);
        let mut command = if is_root() {
            let mut command = Command::new("setpriv");
            command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]).arg(path);
            command
        } else {
            Command::new(path)
        };
        command
            .env_clear()
            .current_dir(&self.directory)
            .envs([("PATH", "/usr/bin:/bin"), ("LC_ALL", "C.UTF-8"), ("PGHOST", "127.0.0.1"), ("PGUSER", "postgres")])
            .env("PGPORT", self.port.to_string());
        command
    }
}

impl Drop for Postgresql {
    fn drop(&mut self) {
        if let Some(mut running) = self.running.take() {
            // If it does not stop, dropping `running` kills it.
            let _ = running.stop();
        }
        let removed =
            std::fs::remove_dir_all(&self.directory).with_context(|| format!("cannot remove {}", self.directory.display()));
        if let Err(error) = removed {
            eprintln!("{error:#}");
        }
    }
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
