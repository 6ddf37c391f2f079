//! A gateway starts, makes changes and stops while its output fails or stalls.

use std::fs::File;
use std::io::Write as _;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use crate::common::Outcome;
use crate::service::{cairn, eventually};

struct Gateway(Child);

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn assert_serves_with(output: OwnedFd) {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let mut serve = cairn(&data);
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(&data);
    let mut gateway = Gateway(serve.stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());
    let run = |line: &str| Outcome::of(cairn(&data).args(line.split(' ')).arg("--data").arg(&data));
    eventually("the gateway serves", async || (run("admin bucket list").code == 0).then_some(())).await;
    let created = run("admin bucket create photos");
    assert_eq!(created.code, 0, "{created:?}");
    eventually("the status reports the log", async || run("status").output.contains("cannot write its log").then_some(())).await;
    kill_process(Pid::from_child(&gateway.0), Signal::TERM).unwrap();
    assert!(eventually("the gateway exits", async || gateway.0.try_wait().unwrap()).await.success());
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
