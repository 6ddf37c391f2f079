//! The address of the Unix socket `DIR/admin.sock`, which works however long `DIR` is.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// The socket's name in the data directory.
pub const SOCKET_NAME: &str = "admin.sock";
/// The longest path in a socket address: `sun_path` has 108 bytes, including the terminator (unix(7)).
const ADDRESS_LENGTH_MAX: usize = 107;

/// A path to the socket that fits in a socket address. It is valid until this value is dropped.
pub struct Address {
    /// The path to bind or connect to.
    pub path: PathBuf,
    /// Keeps the file descriptor open, if `path` refers to one.
    _directory: Option<File>,
}

impl Address {
    /// Returns the address of the socket in a data directory.
    pub fn of(directory: &Path) -> io::Result<Self> {
        let path = directory.join(SOCKET_NAME);
        if path.as_os_str().len() <= ADDRESS_LENGTH_MAX {
            return Ok(Self { path, _directory: None });
        }
        // The path is too long, so name the directory by an open file descriptor instead.
        let directory = File::open(directory)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", directory.as_raw_fd())).join(SOCKET_NAME);
        Ok(Self { path, _directory: Some(directory) })
    }
}
