//! Remotes: the outside services that an administrator has defined (ADR 40, ADR 43).

use bytes::Bytes;

use super::ObjectEncryptionRecord;
use crate::TenantId;
use crate::codec::{fields, numbered, record};

/// An outside service. The setting's name is the remote's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteRecord {
    /// What kind of service it is, and where.
    pub service: RemoteService,
    /// The CA certificates that verify it, in PEM. Without them, the gateway uses its system's CA certificates.
    pub ca: Option<String>,
    /// The secret that authenticates Cairn to it.
    pub secret: SealedSecret,
    /// Which buckets may send their changes to it.
    pub grants: Vec<RemoteGrant>,
    /// The most changes that wait for it in one catalog database.
    pub backlog_max: u64,
    /// Whether replicas get no tags. Store format 4.
    pub omits_tags: bool,
}

/// Lets the buckets of a tenant use a remote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteGrant {
    /// The tenant; `None` for all.
    pub tenant: Option<TenantId>,
    /// For an S3 remote, the name of a destination bucket. A final `*` stands for any text.
    pub bucket: Option<String>,
}

impl RemoteRecord {
    /// Whether a tenant may use the remote (N6). `bucket` is the destination of a replication, or `None` for notifications.
    #[must_use]
    pub fn allows(&self, tenant: TenantId, bucket: Option<&str>) -> bool {
        let mut grants = self.grants.iter().filter(|grant| grant.tenant.is_none_or(|granted| granted == tenant));
        grants.any(|grant| match (grant.bucket.as_deref(), bucket) {
            (Some(pattern), Some(name)) => pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start)),
            (pattern, name) => pattern == name,
        })
    }
}

/// The protocol and the address of a remote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteService {
    /// An S3 endpoint, addressed in path style.
    S3 {
        /// The scheme, host and port.
        url: String,
        /// The region in signatures.
        region: String,
        /// The access key whose secret the remote holds.
        access_key_id: String,
    },
    /// A receiver of signed HTTP requests.
    Webhook {
        /// The whole URL.
        url: String,
        /// The most events in one request.
        events_per_request: u32,
    },
    /// A Kafka topic.
    Kafka {
        /// The bootstrap servers, as `HOST:PORT` separated by commas.
        brokers: String,
        /// The topic.
        topic: String,
        /// Whether connections use TLS.
        uses_tls: bool,
        /// The name of the SASL mechanism, and the user whose password the remote holds.
        sasl: Option<(String, String)>,
    },
}

impl RemoteService {
    /// Where the gateway connects.
    #[must_use]
    pub fn address(&self) -> &str {
        match self {
            Self::S3 { url: address, .. } | Self::Webhook { url: address, .. } | Self::Kafka { brokers: address, .. } => address,
        }
    }
}

/// A secret that is encrypted like an object under SSE-S3.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SealedSecret {
    /// Its own data key, wrapped by the store key.
    pub key: ObjectEncryptionRecord,
    /// The encrypted secret.
    pub ciphertext: Bytes,
}

numbered!(RemoteService, "a remote's service" {
    1 => S3 { url, region, access_key_id },
    2 => Webhook { url, events_per_request },
    3 => Kafka { brokers, topic, uses_tls, sasl },
});
fields!(SealedSecret { key, ciphertext });
fields!(RemoteGrant { tenant, bucket });
fields!(RemoteRecord { service, ca, secret, grants, backlog_max; omits_tags });
record!(RemoteRecord, "remote");
