//! Serves the API on the Unix socket `DIR/admin.sock`.
//!
//! Three checks keep other users out (K2): the data directory has mode 0700, the socket has mode 0600, and the peer's user ID
//! must be the gateway's or root's. So no token needs to be stored on disk. The last check suffices on a file system that cannot
//! set a socket's mode.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::response::IntoResponse;
use cairn_admin_api::socket::{Address, SOCKET_NAME};
use rustix::io::Errno;
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use super::caller::Caller;
use super::connections;
use super::error::ApiError;
use super::{Admin, router};
use cairn_admin_api::FailureCode;

const CONNECTIONS_MAX: usize = 32;

/// Whether a user may administer a gateway that runs as `own_uid`.
fn is_allowed(uid: u32, own_uid: u32) -> bool {
    uid == own_uid || uid == 0
}

/// Whether the file system lacks the operation, as a folder that a host shares with a virtual machine can.
fn is_unsupported(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::INVAL | Errno::OPNOTSUPP | Errno::NOSYS | Errno::PERM))
}

fn with_advice(error: io::Error) -> io::Error {
    if !is_unsupported(&error) {
        return error;
    }
    let advice =
        "Its file system may not support sockets. Put the data directory on a local disk, or on a container's named volume";
    io::Error::new(error.kind(), format!("{error}. {advice}"))
}

/// The listening socket.
pub struct Listener {
    listener: UnixListener,
    path: PathBuf,
}

impl Listener {
    /// Binds the socket in a data directory. The caller holds the directory's lock, so an existing socket is stale and is
    /// replaced.
    pub fn bind(directory: &Path) -> io::Result<Self> {
        Self::bind_with(directory, |path| std::fs::set_permissions(path, Permissions::from_mode(0o600))).map_err(with_advice)
    }

    fn bind_with(directory: &Path, restrict: impl FnOnce(&Path) -> io::Result<()>) -> io::Result<Self> {
        let path = directory.join(SOCKET_NAME);
        if path.symlink_metadata().is_ok_and(|found| found.len() > 0 && !found.file_type().is_socket()) {
            return Err(io::Error::other("another file has its name. Move that file away"));
        }
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let listener = UnixListener::bind(&Address::of(directory)?.path)?;
        match restrict(&path) {
            Err(error) if is_unsupported(&error) => {
                tracing::info!(%error, "cannot set the admin socket's mode; the gateway still checks each client's user");
            }
            result => result?,
        }
        Ok(Self { listener, path })
    }

    /// Serves until `stop` is true, then removes the socket. The data directory must stay locked until this returns.
    pub async fn run(self, admin: Arc<Admin>, mut stop: watch::Receiver<bool>) {
        let own_uid = rustix::process::geteuid().as_raw();
        let slots = connections::slots(CONNECTIONS_MAX);
        while let Some((slot, (stream, _))) = connections::next(&slots, || self.listener.accept(), &mut stop).await {
            let admin = admin.clone();
            let stop = stop.clone();
            cairn_jobs::spawn_bounded(async move {
                serve(admin, stream, own_uid, stop).await;
                drop(slot);
            });
        }
        let _ = std::fs::remove_file(&self.path);
        connections::all_closed(&slots, CONNECTIONS_MAX).await;
    }
}

async fn serve(admin: Arc<Admin>, stream: UnixStream, own_uid: u32, stop: watch::Receiver<bool>) {
    let (uid, pid) = match stream.peer_cred() {
        Ok(credentials) => (credentials.uid(), credentials.pid()),
        Err(error) => {
            tracing::warn!(%error, "admin socket connection refused: cannot read the peer's credentials");
            return;
        }
    };
    let is_allowed = is_allowed(uid, own_uid);
    if !is_allowed {
        tracing::warn!(uid, pid, "admin socket connection refused");
    }
    let handler = |request| {
        let admin = admin.clone();
        async move {
            if is_allowed {
                return router::respond(&admin, Caller::Local { uid, pid }, request).await;
            }
            let message = format!("user {uid} may not administer this gateway: only user {own_uid} and root may");
            ApiError::new(FailureCode::Forbidden, message).into_response()
        }
    };
    connections::serve(stream, None, stop, handler).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn connect(directory: &Path) -> io::Result<UnixStream> {
        UnixStream::connect(&Address::of(directory)?.path).await
    }

    // K2: the peer's user is checked.
    #[test]
    fn only_the_serving_user_and_root_may_administer() {
        assert!(is_allowed(1000, 1000));
        assert!(is_allowed(0, 1000));
        assert!(!is_allowed(1001, 1000));
        assert!(!is_allowed(65534, 1000));
        assert!(!is_allowed(1000, 0), "only root administers a gateway that runs as root");
    }

    #[tokio::test]
    async fn a_file_system_without_modes_for_sockets_is_tolerated() {
        let root = tempfile::tempdir().unwrap();
        let bind = |errno: Errno| Listener::bind_with(root.path(), |_| Err(errno.into()));
        for errno in [Errno::INVAL, Errno::OPNOTSUPP, Errno::PERM] {
            let _listener = bind(errno).unwrap();
            connect(root.path()).await.unwrap();
        }
        assert_eq!(bind(Errno::IO).err().and_then(|error| Errno::from_io_error(&error)), Some(Errno::IO));
        assert!(with_advice(Errno::OPNOTSUPP.into()).to_string().ends_with("named volume"));
    }

    #[tokio::test]
    async fn long_paths_work_and_a_stale_socket_is_replaced() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("d".repeat(120));
        std::fs::create_dir(&directory).unwrap();
        // A killed process leaves a stale socket.
        drop(std::os::unix::net::UnixListener::bind(Address::of(&directory).unwrap().path).unwrap());
        assert_eq!(connect(&directory).await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);

        let listener = Listener::bind(&directory).unwrap();
        let mode = std::fs::metadata(directory.join(SOCKET_NAME)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let (client, server) = tokio::join!(connect(&directory), listener.listener.accept());
        let peer = server.unwrap().0.peer_cred().unwrap();
        assert_eq!(peer.uid(), rustix::process::geteuid().as_raw());
        drop(client.unwrap());

        let (stop, stopped) = watch::channel(false);
        let running = tokio::spawn(listener.run(Admin::unopened(), stopped));
        stop.send_replace(true);
        running.await.unwrap();
        assert_eq!(connect(&directory).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
