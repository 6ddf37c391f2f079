//! A real PostgreSQL server in a temporary directory, shared by the tests of this process and removed after the last one.
//!
//! Its programs come from the directory `CAIRN_POSTGRES_PROGRAMS`, or else from Debian's location.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use cairn_catalog::postgres::{ConnectionString, Failover, PostgresSettings, Replication, migrate};
use cairn_testkit::polling::Wait;

const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every(Duration::from_millis(100));

/// A running server.
pub struct Server {
    directory: tempfile::TempDir,
    process: Child,
    /// Keeps the template for the servers of later tests.
    _template: Arc<Template>,
}

/// A data directory that `initdb` has just written. Copying it takes a fraction of the CPU time of `initdb`. All copies have the
/// same system identifier.
struct Template {
    _directory: tempfile::TempDir,
    data: PathBuf,
}

impl Template {
    fn shared() -> Arc<Self> {
        static TEMPLATE: Mutex<Weak<Template>> = Mutex::new(Weak::new());
        shared(&TEMPLATE, || {
            let (directory, home) = Server::home();
            let mut initdb = program(&home, "initdb");
            initdb.args(["--auth=trust", "--username=cairn", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync"]);
            assert!(initdb.arg("--pgdata=data").status().expect("initdb").success(), "initdb failed");
            Self { _directory: directory, data: home.join("data") }
        })
    }

    fn copy(&self) -> (tempfile::TempDir, PathBuf) {
        let (directory, home) = Server::home();
        let mut copy = unprivileged(&home, Path::new("cp"));
        assert!(copy.arg("-a").arg(&self.data).arg("data").status().expect("cp").success(), "cp failed");
        (directory, home)
    }
}

/// Returns the value that other tests are using, or else makes one. A static would never be dropped.
fn shared<T>(slot: &Mutex<Weak<T>>, make: impl FnOnce() -> T) -> Arc<T> {
    let mut slot = slot.lock().unwrap_or_else(PoisonError::into_inner);
    let value = slot.upgrade().unwrap_or_else(|| Arc::new(make()));
    *slot = Arc::downgrade(&value);
    value
}

/// The shared server, which is started if no other test is using it.
pub fn server() -> Arc<Server> {
    static RUNNING: Mutex<Weak<Server>> = Mutex::new(Weak::new());
    shared(&RUNNING, Server::start)
}

pub fn programs() -> PathBuf {
    if let Some(directory) = std::env::var_os("CAIRN_POSTGRES_PROGRAMS") {
        return directory.into();
    }
    let mut found: Vec<PathBuf> = std::fs::read_dir("/usr/lib/postgresql")
        .expect("PostgreSQL's programs (Debian: postgresql-15), or CAIRN_POSTGRES_PROGRAMS")
        .filter_map(|entry| entry.ok().map(|entry| entry.path().join("bin")))
        .filter(|directory| directory.join("initdb").exists())
        .collect();
    found.sort();
    found.pop().expect("PostgreSQL's programs")
}

pub fn is_root(directory: &Path) -> bool {
    use std::os::unix::fs::MetadataExt;
    // The owner of a directory that this process has just created.
    directory.metadata().expect("a directory").uid() == 0
}

/// A command for one of PostgreSQL's programs. They refuse to run as root, so root runs them as `postgres`.
fn program(directory: &Path, name: &str) -> Command {
    unprivileged(directory, &programs().join(name))
}

pub fn unprivileged(directory: &Path, path: &Path) -> Command {
    let mut command = if is_root(directory.parent().expect("a parent")) {
        let mut command = Command::new("setpriv");
        command.args(["--reuid=postgres", "--regid=postgres", "--clear-groups", "--"]).arg(path);
        command
    } else {
        Command::new(path)
    };
    command.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command
}

impl Server {
    /// A server for one test.
    pub fn start() -> Self {
        let template = Template::shared();
        let (directory, home) = template.copy();
        Self::serve(directory, &home, &[])
    }

    /// A server with `fsync` on, as production requires.
    pub fn start_strict() -> Self {
        let template = Template::shared();
        let (directory, home) = template.copy();
        Self::serve(directory, &home, &["-c", "fsync=on", "-c", "wal_level=logical"].map(str::to_owned))
    }

    /// A server with `fsync` on, and with WAL segments of this size.
    pub fn start_with_segments(mebibytes: i64) -> Self {
        let template = Template::shared();
        let (directory, home) = template.copy();
        let mut reset = program(&home, "pg_resetwal");
        assert!(reset.args([&format!("--wal-segsize={mebibytes}"), "data"]).status().expect("pg_resetwal").success());
        Self::serve(directory, &home, &["-c", "fsync=on"].map(str::to_owned))
    }

    /// A server that accepts only TLS on `127.0.0.1`, with this PEM certificate and key. Also returns its port.
    pub fn start_with_tls(certificate: &str, key: &str) -> (Self, u16) {
        let template = Template::shared();
        let (directory, home) = template.copy();
        let data = home.join("data");
        std::fs::write(data.join("pg_hba.conf"), "local all all trust\nhostssl all all 127.0.0.1/32 trust\n").expect("rules");
        for (name, text) in [("server.crt", certificate), ("server.key", key)] {
            use std::os::unix::fs::{OpenOptionsExt, chown};
            let path = data.join(name);
            let mut options = std::fs::OpenOptions::new();
            let mut file = options.write(true).create(true).mode(0o600).truncate(true).open(&path).expect("a file");
            std::io::Write::write_all(&mut file, text.as_bytes()).expect("a file");
            let owner = std::os::unix::fs::MetadataExt::uid(&data.metadata().expect("a directory"));
            chown(&path, Some(owner), None).expect("an owner");
        }
        let port = cairn_testkit::ports::port();
        let tls = ["-c", "ssl=on", "-c", &format!("port={port}"), "-c", "listen_addresses=127.0.0.1"].map(str::to_owned);
        (Self::serve(directory, &home, &tls), port)
    }

    pub fn home() -> (tempfile::TempDir, PathBuf) {
        let directory = tempfile::Builder::new().prefix("cairn-pg-").tempdir().expect("a directory");
        let home = directory.path().join("home");
        std::fs::create_dir(&home).expect("a directory");
        if is_root(directory.path()) {
            use std::os::unix::fs::PermissionsExt;
            std::fs::set_permissions(directory.path(), std::fs::Permissions::from_mode(0o755)).expect("permissions");
            let chown = Command::new("chown").arg("postgres").arg(&home).status().expect("chown");
            assert!(chown.success());
        }
        (directory, home)
    }

    fn serve(directory: tempfile::TempDir, home: &Path, more: &[String]) -> Self {
        let log = std::fs::File::create(directory.path().join("log")).expect("a log");
        let process = Self::spawn(home, more, log);
        let port = more.iter().find_map(|option| option.strip_prefix("port=")).unwrap_or("5432");
        let server = Self { directory, process, _template: Template::shared() };
        server.wait(home, port);
        server
    }

    /// Restarts the server after a crash.
    pub fn restart(&mut self) {
        let home = self.directory.path().join("home");
        let _ = self.process.wait();
        let mut log = std::fs::OpenOptions::new();
        self.process = Self::spawn(&home, &[], log.append(true).open(self.directory.path().join("log")).expect("a log"));
        self.wait(&home, "5432");
    }

    /// Restarts a crashed primary as a standby, without a rewind.
    pub fn restart_as_standby(&mut self) {
        let mut touch = unprivileged(&self.directory.path().join("home"), Path::new("touch"));
        assert!(touch.arg("data/standby.signal").status().expect("touch").success());
        self.restart();
    }

    /// Replaces a crashed server with a new standby at the same address.
    pub fn rebuild_from(&mut self, primary: &Self) {
        let home = self.directory.path().join("home");
        std::fs::remove_dir_all(home.join("data")).expect("the old data");
        primary.copy_to(&home);
        self.restart();
    }

    fn copy_to(&self, home: &Path) {
        let mut copy = program(home, "pg_basebackup");
        copy.args(["-h", &self.host(), "-U", "cairn", "-D", "data", "-R", "--no-sync", "-X", "stream"]);
        assert!(copy.args(["-c", "fast"]).status().expect("pg_basebackup").success(), "pg_basebackup failed");
    }

    /// Replaces the server with a new cluster that has its data. `change` runs there before anything can connect.
    pub fn upgrade(&mut self, change: &str) {
        let home = self.directory.path().join("home");
        let directory = programs().display().to_string();
        let run = |name: &str, arguments: &[&str]| {
            assert!(program(&home, name).args(arguments).status().expect(name).success(), "{name} failed");
        };
        run("initdb", &["--auth=trust", "--username=cairn", "--encoding=UTF8", "--locale=C.UTF-8", "--no-sync", "new"]);
        run("pg_ctl", &["stop", "-D", "data", "-m", "fast"]);
        run("pg_upgrade", &["-b", &directory, "-d", "data", "-D", "new", "-U", "cairn", "--no-sync"]);
        std::fs::remove_dir_all(home.join("data")).expect("the old cluster");
        std::fs::rename(home.join("new"), home.join("data")).expect("the new cluster");
        std::fs::write(home.join("statement"), format!("{change}\n")).expect("a file");
        let mut alone = program(&home, "postgres");
        alone.args(["--single", "-F", "-D", "data", "-c", "exit_on_error=on", "postgres"]);
        assert!(alone.stdin(std::fs::File::open(home.join("statement")).expect("a file")).status().expect("postgres").success());
        self.restart();
    }

    /// Lets a standby run a statement on its own history, while nothing can connect to it. It then returns as a standby.
    pub fn diverge(&mut self, statement: &str) {
        let home = self.directory.path().join("home");
        let signal = home.join("data/standby.signal");
        let aside = home.join("signal");
        let input = home.join("statement");
        self.crash();
        let _ = self.process.wait();
        std::fs::rename(&signal, &aside).expect("a standby");
        std::fs::write(&input, format!("{statement}\n")).expect("a file");
        let mut alone = program(&home, "postgres");
        alone.args(["--single", "-F", "-D", "data", "-c", "max_connections=200", "-c", "synchronous_commit=local", "postgres"]);
        assert!(alone.stdin(std::fs::File::open(input).expect("a file")).status().expect("postgres").success());
        std::fs::rename(&aside, &signal).expect("a standby");
        self.restart();
    }

    fn spawn(home: &Path, more: &[String], log: std::fs::File) -> Child {
        let mut serve = program(home, "postgres");
        // These tests do not crash the machine, so fsync is off for speed.
        serve.args(["-D", "data", "-c", "listen_addresses=", "-c", "fsync=off", "-c", "max_connections=200"]);
        serve.arg("-k").arg(home).args(more);
        serve.stderr(log);
        serve.spawn().expect("postgres")
    }

    fn wait(&self, home: &Path, port: &str) {
        WAIT.until_blocking("PostgreSQL starts", || {
            let mut probe = program(home, "pg_isready");
            let is_ready = probe.arg("-h").arg(home).args(["-p", port]).status().is_ok_and(|status| status.success());
            if is_ready { Ok(()) } else { Err(self.log()) }
        });
    }

    /// The server's log.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(self.directory.path().join("log")).expect("a log")).into_owned()
    }

    /// Starts `pg_receivewal` or `pg_recvlogical` on this server. It ends with the server.
    pub fn replication_client(&self, name: &str, arguments: &[&str]) -> Child {
        let home = self.directory.path().join("home");
        program(&home, name).arg("-h").arg(&home).args(["-U", "cairn", "--no-loop"]).args(arguments).spawn().expect("a client")
    }

    /// Starts a standby of this server.
    pub fn standby(&self) -> Self {
        self.standby_named("")
    }

    /// Starts a standby with this `application_name`, or with the default if it is empty.
    pub fn standby_named(&self, name: &str) -> Self {
        self.standby_with(&format!("cluster_name={name}"))
    }

    /// Starts a standby with one more setting, given as `NAME=VALUE`.
    pub fn standby_with(&self, setting: &str) -> Self {
        let (directory, home) = Self::home();
        self.copy_to(&home);
        Self::serve(directory, &home, &["-c", setting].map(str::to_owned))
    }

    /// Shuts a primary down cleanly, and starts it as a standby.
    pub fn demote(&mut self) {
        let home = self.directory.path().join("home");
        assert!(program(&home, "pg_ctl").args(["stop", "-D", "data", "-m", "fast"]).status().expect("pg_ctl").success());
        self.restart_as_standby();
    }

    /// Promotes a standby.
    pub fn promote(&self) {
        let mut promote = program(&self.directory.path().join("home"), "pg_ctl");
        assert!(promote.args(["promote", "-D", "data", "-w", "-t", "60"]).status().expect("pg_ctl").success());
    }

    /// Stops the server immediately, like a crash.
    pub fn crash(&self) {
        let mut stop = program(&self.directory.path().join("home"), "pg_ctl");
        assert!(stop.args(["stop", "-D", "data", "-m", "immediate", "-w", "-t", "60"]).status().expect("pg_ctl").success());
    }

    /// The server's connection string.
    pub fn connection(&self) -> ConnectionString {
        ConnectionString::new(self.connection_text())
    }

    /// The server's `host` in a connection string.
    pub fn host(&self) -> String {
        self.directory.path().join("home").display().to_string()
    }

    /// A connection string with this server and another.
    pub fn connection_with(&self, other: &Self) -> ConnectionString {
        ConnectionString::new(format!("host={},{} user=cairn dbname=postgres", self.host(), other.host()))
    }

    /// The connection string as text.
    pub fn connection_text(&self) -> String {
        format!("host={} user=cairn dbname=postgres", self.host())
    }

    /// The path of the server's Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("home").join(".s.PGSQL.5432")
    }

    /// Changes a setting of the whole server, and returns once it has taken effect.
    pub async fn set(&self, client: &tokio_postgres::Client, name: &str, value: &str) {
        client.batch_execute(&format!("ALTER SYSTEM SET {name} = '{value}'")).await.expect("a setting");
        client.batch_execute("SELECT pg_reload_conf()").await.expect("a reload");
        WAIT.every(Duration::from_millis(10))
            .until(name, async || {
                let now = client.query_one("SELECT current_setting($1)", &[&name]).await.expect("a setting");
                now.get::<_, String>(0) == value
            })
            .await;
        // The checkpointer tells the other processes whether commits wait. It reloads its settings before it runs a checkpoint.
        client.batch_execute("CHECKPOINT").await.expect("a checkpoint");
    }

    /// Settings for a catalog in this schema.
    pub fn settings(&self, schema: &str) -> PostgresSettings {
        PostgresSettings {
            schema: schema.to_owned(),
            replication: Replication::Waived,
            failover: Failover::External,
            wait_max: Duration::from_secs(60),
            ..PostgresSettings::new(self.connection())
        }
    }

    /// The same, after creating the schema.
    pub async fn migrated(&self, schema: &str) -> PostgresSettings {
        let settings = self.settings(schema);
        migrate(&settings).await.expect("a schema");
        settings
    }

    /// A direct connection for the test's own statements.
    pub async fn connect(&self) -> tokio_postgres::Client {
        let (client, connection) =
            tokio_postgres::connect(&self.connection_text(), tokio_postgres::NoTls).await.expect("a connection");
        tokio::spawn(connection);
        client
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // Stops immediately, because the data is not needed.
        let mut stop = program(&self.directory.path().join("home"), "pg_ctl");
        let _ = stop.args(["stop", "-D", "data", "-m", "immediate", "-w", "-t", "30"]).status();
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
