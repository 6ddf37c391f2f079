//! Binds TCP listeners.

use std::net::SocketAddr;

use cairn_engines::ServeError;
use tokio::net::{TcpListener, TcpSocket};

/// Listens on `address` if there is one. An error refers to `option`, the flag, variable or key that set it.
pub async fn bind(address: Option<SocketAddr>, option: &str) -> Result<Option<TcpListener>, ServeError> {
    let Some(address) = address else { return Ok(None) };
    TcpListener::bind(address).await.map(Some).map_err(|error| cannot_listen(address, option, &error))
}

pub fn cannot_listen(address: SocketAddr, option: &str, error: &std::io::Error) -> ServeError {
    ServeError(format!("cannot listen on {address}: {error}. Set another address with {option}."))
}

/// Listens with a backlog as large as the connection limit, as far as `net.core.somaxconn` allows. With a smaller one, a burst of
/// clients would see connection resets.
pub fn listen(address: SocketAddr, connections_max: u32) -> std::io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(connections_max.clamp(128, 65_535))
}
