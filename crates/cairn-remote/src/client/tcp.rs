//! The real network. It reaches an `https` remote through the proxy that the gateway's environment names.

use std::net::IpAddr;
use std::sync::Arc;

use cairn_http::{Client, Limits, Origin, Proxy, Server};
use cairn_s3_wire::text::{base64, percent};
use ipnet::IpNet;
use tokio_rustls::rustls::ClientConfig;

use super::{Network, Transport};

/// The real network.
pub struct TcpNetwork;

impl Network for TcpNetwork {
    fn connect(&self, origin: &Origin, tls: Option<Arc<ClientConfig>>, limits: Limits) -> Box<dyn Transport> {
        let variable = |name: &str| cairn_config::variable(name).or_else(|| cairn_config::variable(&name.to_ascii_lowercase()));
        let is_proxied = origin.is_https && !is_exempt(origin, &variable("NO_PROXY").unwrap_or_default());
        let mut proxy = None;
        if is_proxied && let Some(url) = variable("HTTPS_PROXY") {
            proxy = parse_proxy(&url);
            if proxy.is_none() {
                // The value is not logged, because it can hold a password.
                tracing::warn!("HTTPS_PROXY is ignored, because it does not have the form http://[USER:PASSWORD@]HOST:PORT");
            }
        }
        Box::new(Client::new(Server::tcp_through(origin, tls, proxy), limits))
    }
}

fn parse_proxy(url: &str) -> Option<Proxy> {
    let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
    let (user, address) = rest.rsplit_once('@').map_or((None, rest), |(user, address)| (Some(user), address));
    let origin = Origin::of(&format!("{}://{address}", scheme.to_ascii_lowercase()).parse().ok()?).ok()?;
    let user = user.map(percent::decode_path).transpose().ok()?;
    let authorization = user.map(|user| format!("Basic {}", base64::encode(user.as_bytes())).parse()).transpose().ok()?;
    (!origin.is_https).then_some(Proxy { origin, authorization })
}

/// Whether `NO_PROXY` names the origin: by `*`, a domain, an address or a network.
fn is_exempt(origin: &Origin, no_proxy: &str) -> bool {
    let host = origin.host.to_ascii_lowercase();
    let address = host.parse::<IpAddr>().ok();
    let port_suffix = format!(":{}", origin.port);
    no_proxy.to_ascii_lowercase().split([',', ' ']).filter(|entry| !entry.is_empty()).any(|entry| {
        let domain = entry.strip_suffix(&port_suffix).unwrap_or(entry).trim_start_matches(['*', '.']);
        let in_domain = host == domain || host.ends_with(&format!(".{domain}"));
        let in_network = address.is_some_and(|address| entry.parse::<IpNet>().is_ok_and(|network| network.contains(&address)));
        entry == "*" || in_network || in_domain
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variables_are_read_as_people_set_them() {
        let origin = |url: &str| Origin::of(&url.parse().unwrap()).unwrap();
        for list in ["*", "example.com", "other, .EXAMPLE.com", "*.example.com", "s3.example.com:443"] {
            assert!(is_exempt(&origin("https://s3.example.com"), list), "{list}");
        }
        for list in ["", "ample.com", "s3.example.com:9000", "10.0.0.0/8"] {
            assert!(!is_exempt(&origin("https://s3.example.com"), list), "{list}");
        }
        assert!(is_exempt(&origin("https://10.1.2.3:9000"), "localhost,10.0.0.0/8"));
        let proxy = parse_proxy("HTTP://me:p%40ss@proxy.example:3128/").unwrap();
        assert_eq!((proxy.origin.port, proxy.authorization.unwrap().to_str().unwrap()), (3128, "Basic bWU6cEBzcw=="));
        assert_eq!(parse_proxy("proxy.example:3128").unwrap().origin.host, "proxy.example");
        assert!(parse_proxy("socks5://proxy.example").is_none());
    }
}
