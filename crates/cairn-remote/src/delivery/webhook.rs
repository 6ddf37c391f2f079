//! Posts messages to a webhook, signed as the Standard Webhooks specification describes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_disk::{Clock, Random};
use cairn_http::{Limits, Origin};
use cairn_s3_wire::text::{base64, date};
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::{Request, Uri};
use sha2::Sha256;
use xxhash_rust::xxh3::xxh3_128;

use crate::client::{Network, Transport, trusting};
use crate::{RemoteError, RemoteResult};

const SECRET_PREFIX: &str = "whsec_";
const LIMITS: Limits =
    Limits { timeout: Duration::from_secs(20), connect_timeout: Some(Duration::from_secs(5)), response_bytes_max: 0 };
/// A longer response is not read to its end.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Generates a signing secret.
pub fn new_secret(random: &dyn Random) -> String {
    let mut key = [0; 32];
    random.fill(&mut key);
    format!("{SECRET_PREFIX}{}", base64::encode(&key))
}

pub struct Webhook {
    transport: Box<dyn Transport>,
    /// The host and port. Messages omit the rest of the URL, which can hold a token.
    host: String,
    target: String,
    key: Hmac<Sha256>,
    clock: Arc<dyn Clock>,
    pub events_per_request: usize,
}

impl Webhook {
    pub fn new(
        url: &str,
        events_per_request: u32,
        ca: Option<&str>,
        secret: &str,
        clock: Arc<dyn Clock>,
        network: &dyn Network,
    ) -> RemoteResult<Self> {
        let invalid = |cause: &dyn std::fmt::Display| {
            RemoteError::Invalid(format!("the URL must look like https://events.example/cairn, but {cause}"))
        };
        let uri: Uri = url.parse().map_err(|_| invalid(&"it is not a URL"))?;
        let origin = Origin::of(&uri).map_err(|error| invalid(&error))?;
        let key = base64::decode(secret.strip_prefix(SECRET_PREFIX).unwrap_or(secret).as_bytes());
        let key = key.filter(|key| (24..=64).contains(&key.len())).and_then(|key| Hmac::new_from_slice(&key).ok());
        let advice = "a signing secret is whsec_ and 24 to 64 bytes in Base64; omit it to get a new one";
        let key = key.ok_or_else(|| RemoteError::Invalid(advice.to_owned()))?;
        let tls = if origin.is_https { Some(trusting(ca)?) } else { None };
        Ok(Self {
            key,
            transport: network.connect(&origin, tls, LIMITS),
            host: origin.authority.to_str().unwrap_or_default().to_owned(),
            target: uri.query().map_or_else(|| uri.path().to_owned(), |query| format!("{}?{query}", uri.path())),
            clock,
            events_per_request: events_per_request as usize,
        })
    }

    /// Sends the message with which AWS tests a destination.
    pub async fn test(&self) -> RemoteResult<()> {
        let time = date::iso8601_string(self.clock.wall_time().0);
        self.send(serde_json::json!({ "Service": "Cairn", "Event": "s3:TestEvent", "Time": time }).to_string()).await
    }

    /// Succeeds if the receiver responds with a 2xx status.
    pub async fn send(&self, message: String) -> RemoteResult<()> {
        // A message that is repeated has the same ID.
        let id = format!("msg_{:032x}", xxh3_128(message.as_bytes()));
        let timestamp = self.clock.wall().as_secs();
        let signature = self.key.clone().chain_update(format!("{id}.{timestamp}.")).chain_update(&message).finalize();
        let request = Request::post(&self.target)
            .header("content-type", "application/json")
            .header("webhook-id", id)
            .header("webhook-timestamp", timestamp)
            .header("webhook-signature", format!("v1,{}", base64::encode(&signature.into_bytes())))
            .body(Bytes::from(message))
            .map_err(|error| RemoteError::Invalid(format!("cannot build a request to the webhook: {error}")))?;
        let failed = |cause: &dyn std::fmt::Display| format!("the webhook at {} failed: {cause}", self.host);
        let (head, body) =
            self.transport.send(request).await.map_err(|error| RemoteError::Unavailable(failed(&error)))?.into_parts();
        // Only the status counts. Reading the body lets the client use the connection again.
        let _ = tokio::time::timeout(LIMITS.timeout, body.collect(RESPONSE_BYTES_MAX)).await;
        if head.status.is_success() {
            Ok(())
        } else {
            Err(RemoteError::of_status(head.status, failed(&format_args!("it answered {}", head.status))))
        }
    }
}
