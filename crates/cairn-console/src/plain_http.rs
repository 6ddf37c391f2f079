//! Decides which requests the console accepts without TLS (ADR 102).

use std::net::IpAddr;

use http::uri::Authority;

/// Where a request without TLS came from.
pub struct PlainRequest<'a> {
    /// The `Host` header.
    pub host: Option<&'a str>,
    pub peer: IpAddr,
    /// The peer, or the client that a trusted proxy reported.
    pub client: Option<IpAddr>,
}

impl PlainRequest<'_> {
    /// Whether the browser runs on this machine. Both the host name and the client's address must be local. The address is not
    /// enough, because any domain can resolve to loopback. The host name is not enough, because the client chooses it.
    pub fn is_local(&self, is_published_on_localhost: bool) -> bool {
        let is_local_host = |authority: Authority| {
            let host = authority.host().trim_matches(['[', ']']);
            host == "localhost" || host.ends_with(".localhost") || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        };
        let is_local_client =
            |client: IpAddr| client.is_loopback() || (is_published_on_localhost && client == self.peer.to_canonical());
        let authority = self.host.and_then(|host| host.parse::<Authority>().ok());
        authority.is_some_and(is_local_host) && self.client.is_some_and(is_local_client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // K4: the Host header alone never admits a peer, and the setting admits no other host name.
    #[test]
    fn a_remote_peer_needs_the_setting_and_a_local_host_name() {
        // Each case ends with the result without the setting, and with it.
        for (host, peer, client, expected) in [
            ("localhost:9002", "127.0.0.1", "127.0.0.1", [true, true]),
            ("localhost:9002", "172.17.0.1", "172.17.0.1", [false, true]),
            ("127.0.0.1:19002", "::ffff:172.17.0.1", "172.17.0.1", [false, true]),
            ("[::1]:9002", "fd00::1", "fd00::1", [false, true]),
            ("rebound.example:9002", "127.0.0.1", "127.0.0.1", [false, false]),
            ("localhost.example", "172.17.0.1", "172.17.0.1", [false, false]),
            ("172.17.0.2:9002", "172.17.0.1", "172.17.0.1", [false, false]),
            ("", "172.17.0.1", "172.17.0.1", [false, false]),
            ("localhost:9002", "172.17.0.3", "192.0.2.1", [false, false]),
            ("localhost:9002", "172.17.0.3", "unknown", [false, false]),
        ] {
            let request = PlainRequest { host: Some(host), peer: peer.parse().unwrap(), client: client.parse().ok() };
            assert_eq!([false, true].map(|setting| request.is_local(setting)), expected, "{host} from {client} through {peer}");
        }
    }
}
