//! A gateway starts, makes changes and stops while its output fails or stalls.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use cairn_testkit::process::Process;
use rustix::process::Signal;

use crate::common::Outcome;
use crate::service::{WAIT, cairn};

async fn assert_serves_with(output: OwnedFd) {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut serve = cairn(&data);
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(&data);
    let mut gateway = Process::spawn(serve.stdout(output.try_clone().unwrap()).stderr(output));
    let run = |line: &str| Outcome::of(cairn(&data).args(line.split(' ')).arg("--data").arg(&data));
    WAIT.until("the gateway serves", async || run("admin bucket list").code == 0).await;
    let created = run("admin bucket create photos");
    assert_eq!(created.code, 0, "{created:?}");
    WAIT.until("the status reports the log", async || run("status").output.contains("cannot write its log")).await;
    gateway.signal(Signal::TERM);
    assert!(WAIT.until("the gateway exits", async || gateway.exit_status()).await.success());
}

#[tokio::test]
async fn the_disk_of_the_log_is_full() {
    assert_serves_with(File::options().write(true).open("/dev/full").unwrap().into()).await;
}

#[tokio::test]
async fn the_reader_of_the_log_has_exited() {
    let (_, writer) = std::io::pipe().unwrap();
    assert_serves_with(writer.into()).await;
}

/// The journal of systemd reads from such a socket.
#[tokio::test]
async fn the_reader_of_the_log_has_stalled() {
    let (_reader, mut writer) = UnixStream::pair().unwrap();
    writer.set_nonblocking(true).unwrap();
    while writer.write(&[0; 4096]).is_ok() {}
    writer.set_nonblocking(false).unwrap();
    assert_serves_with(writer.into()).await;
}
