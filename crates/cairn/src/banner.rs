//! What `cairn serve` prints once it accepts requests.
//!
//! Users paste the example commands into a shell, often in the directory that holds `cairn-data`. The commands therefore upload
//! no local file and show no secret.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use cairn_config::command::quoted;
use cairn_types::ZoneName;

use crate::logging::LogFormat;
use crate::root_key::{RootKey, SECRET_VARIABLE, file_variable};

pub struct Banner<'a> {
    pub s3: SocketAddr,
    pub proxy_protocol: Option<SocketAddr>,
    pub is_tls: bool,
    pub region: &'a str,
    pub data: &'a Path,
    /// Each zone's name and location.
    pub zones: &'a [(ZoneName, String)],
    /// `None` if the configured key does not work, or on a gateway that joined a clustered store without one.
    pub root: Option<&'a RootKey>,
    /// The console's URL.
    pub console: Option<&'a str>,
    pub health: Option<SocketAddr>,
    pub admin_api: Option<SocketAddr>,
    pub metrics: Option<SocketAddr>,
}

impl Banner<'_> {
    pub fn print(&self, format: LogFormat) {
        let print = |line: String| format.announce(&line);
        let everywhere = if self.s3.ip().is_unspecified() { " and on every other address of this machine" } else { "" };
        print(format!("Cairn serves S3 at {}{everywhere} (region {}).", self.endpoint(), self.region));
        print(format!("Its three zones are in {}.", self.zone_locations()));
        if let Some(root) = self.root {
            let id = &root.credentials.access_key_id;
            print(match &root.file {
                Some(file) if root.is_new => format!("Created the root key {id} in {} (mode 0600).", file.display()),
                Some(file) => format!("The root key {id} is in {}.", file.display()),
                None => format!("The root key {id} comes from the environment."),
            });
            if format == LogFormat::Text {
                print(self.example(root));
            }
        } else {
            print("This gateway has no working root key. If you need one, run `cairn admin key create --root`.".to_owned());
        }
        if let Some(url) = self.console {
            print(format!("The console is at {url} (sign in with a key, or run `cairn admin console`)."));
        }
        if let Some(address) = self.proxy_protocol {
            print(format!("Load balancers connect to {address} with the PROXY protocol."));
        }
        if let Some(health) = self.health {
            print(format!("Health is at http://{health}/healthz and http://{health}/readyz."));
        }
        if let Some(address) = self.admin_api {
            print(format!("The administration API is at https://{address} (TLS only)."));
        }
        if let Some(metrics) = self.metrics {
            print(format!("Metrics are at http://{metrics}/metrics."));
        }
        print("Manage it with `cairn admin`, and check it with `cairn status`. Press Ctrl-C to stop.".to_owned());
    }

    /// A client cannot connect to the unspecified address, so the URL has the loopback address in its place.
    fn endpoint(&self) -> String {
        let mut address = self.s3;
        if address.ip().is_unspecified() {
            address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        format!("{}://{address}", if self.is_tls { "https" } else { "http" })
    }

    fn zone_locations(&self) -> String {
        if self.zones.iter().all(|(_, location)| Path::new(location).starts_with(self.data)) {
            return self.data.display().to_string();
        }
        self.zones.iter().map(|(name, location)| format!("{name} ({location})")).collect::<Vec<_>>().join(", ")
    }

    fn example(&self, root: &RootKey) -> String {
        let credentials = if let Some(file) = &root.file {
            format!("AWS_SHARED_CREDENTIALS_FILE={}", quoted(&file.to_string_lossy()))
        } else {
            let of_file = cairn_config::variable(&file_variable(SECRET_VARIABLE)).map(|path| format!("$(cat {})", quoted(&path)));
            let secret = of_file.unwrap_or_else(|| format!("${SECRET_VARIABLE}"));
            format!("AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY=\"{secret}\"", quoted(&root.credentials.access_key_id))
        };
        let region = quoted(self.region);
        let aws = format!("aws --endpoint-url {}", quoted(&self.endpoint()));
        let note = if self.is_tls { " (use a host name of your certificate in the URL)" } else { "" };
        format!(
            "Try it with the AWS CLI{note}:\n\n  \
             export {credentials}\n  \
             export AWS_DEFAULT_REGION={region}\n  \
             {aws} s3 mb s3://first\n  \
             echo 'Hello, Cairn' | {aws} s3 cp - s3://first/hello.txt\n  \
             {aws} s3 ls s3://first\n"
        )
    }
}
