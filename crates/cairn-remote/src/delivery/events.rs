//! Turns changes into S3's event messages, and sends those of one key in order (N2).

use std::collections::BTreeMap;

use cairn_catalog::Change;
use cairn_s3_wire::text::{date, percent};
use cairn_store::directory::tenant_by_id;
use cairn_types::records::{Purpose, QueueRecord, Subscription};
use cairn_types::{VersionId, WallTime};
use futures::future::join_all;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::attempts::{Stalled, Turn};
use super::worker::{Outcome, PAGE, Work, Worker};
use crate::remotes::{Client, Remote};
use crate::{RemoteError, RemoteResult};

/// A hundred events with the longest keys fit Kafka's default limit for a batch.
const KAFKA_BATCH: usize = 100;
/// What AWS reports as the identity and the address for a change that no client has made. Parsers accept no other name.
const SERVICE: &str = "s3.amazonaws.com";

pub struct Notification {
    /// `BUCKET/KEY`.
    pub subject: String,
    pub time: WallTime,
    /// One member of `Records`.
    pub record: String,
}

/// The message that holds these events.
pub fn message(events: &[Notification]) -> String {
    format!("{{\"Records\":[{}]}}", events.iter().map(|event| event.record.as_str()).collect::<Vec<_>>().join(","))
}

pub fn not_allowed(remote: &str) -> RemoteError {
    RemoteError::Conflict(format!("the remote {remote} no longer allows this bucket's tenant to use it"))
}

/// Sends the events of one queue, with its rules as they were when the queue was read.
pub struct Notifier<'a> {
    worker: &'a Worker,
    queue: QueueRecord,
    /// The bucket's current name.
    bucket: String,
    /// The start of every record, up to the members of `s3` that differ.
    opening: String,
    /// Each rule with its ID.
    rules: Vec<(Subscription, String)>,
    /// The most events that one task sends, unless they are all of one key.
    group_length: usize,
}

impl<'a> Notifier<'a> {
    pub async fn new(worker: &'a Worker, queue: &QueueRecord) -> RemoteResult<Self> {
        let group_length = match &allowed_remote(worker, queue).await?.client {
            Client::Webhook(webhook) => webhook.events_per_request,
            _ => PAGE as usize,
        };
        // The bucket may have been restored from the trash under another name.
        let bucket = worker.remotes.objects.bucket_by_id(queue.bucket).await?;
        let bucket = bucket.as_ref().map_or(&queue.bucket_name, |bucket| &bucket.name).to_string();
        let tenant =
            tenant_by_id(worker.remotes.store(0)?, queue.tenant).await.map_err(|error| RemoteError::Busy(error.to_string()))?;
        let described = json!({
            "name": bucket,
            "ownerIdentity": { "principalId": queue.owner.to_string() },
            "arn": format!("arn:aws:s3:::{bucket}"),
        });
        let region = json!(&*worker.region);
        let cairn = json!({ "tenant": tenant.map(|tenant| tenant.name.to_string()) });
        let source = format!(r#""eventVersion":"2.1","eventSource":"aws:s3","awsRegion":{region},"cairn":{cairn}"#);
        let opening = format!(r#"{{{source},"s3":{{"s3SchemaVersion":"1.0","bucket":{described}"#);
        let rules = if let Purpose::Notifications(rules) = &queue.purpose { rules.as_slice() } else { &[] };
        let rules = rules.iter().map(|rule| (rule.subscription(worker.queue), rule.id.clone())).collect();
        Ok(Self { worker, queue: queue.clone(), bucket, opening, rules, group_length })
    }

    /// Divides the work among tasks. A key that has failed is sent alone, because another key in its batch may have caused the
    /// failure.
    pub fn groups(&self, all: Vec<Work>) -> Vec<Vec<Work>> {
        let mut groups = Vec::<Vec<Work>>::new();
        let mut room = 0;
        for work in all {
            let length = if work.turn == Turn::First { work.changes.len() } else { usize::MAX };
            if let Some(group) = groups.last_mut()
                && length <= room
            {
                group.push(work);
            } else {
                groups.push(vec![work]);
                room = self.group_length;
            }
            room = room.saturating_sub(length);
        }
        groups
    }

    /// Whether a webhook accepts a message without events.
    pub async fn probe(&self) -> bool {
        match allowed_remote(self.worker, &self.queue).await.as_deref() {
            Ok(Remote { client: Client::Webhook(webhook), .. }) => webhook.send(message(&[])).await.is_ok(),
            _ => false,
        }
    }

    /// Sends the events of a group.
    pub async fn send(&self, group: Vec<Work>) -> Vec<Outcome> {
        let connect = async {
            let remote = allowed_remote(self.worker, &self.queue).await?;
            let lanes = if let Client::Kafka(kafka) = &remote.client { kafka.partitions().await? } else { 1 };
            RemoteResult::Ok((remote, lanes))
        };
        let (remote, lane_count) = match connect.await {
            Ok(connected) => connected,
            Err(error) => return outcomes(group, 0, Some(&RemoteError::Busy(error.to_string()))),
        };
        let mut lanes: BTreeMap<usize, Vec<Work>> = BTreeMap::new();
        for work in group {
            let lane = (xxh3_64(work.key.as_bytes()) % lane_count as u64) as usize;
            lanes.entry(lane).or_default().push(work);
        }
        let lanes = lanes.into_iter().map(|(lane, group)| self.send_lane(&remote, lane, lane_count, group));
        join_all(lanes).await.into_iter().flatten().collect()
    }

    /// Sends events in order, up to the first failure. `lane` is the number of one of `lane_count` partitions.
    async fn send_lane(&self, remote: &Remote, lane: usize, lane_count: usize, group: Vec<Work>) -> Vec<Outcome> {
        let changes: Vec<&Change> = group.iter().flat_map(|work| &work.changes).collect();
        let turn = group[0].turn;
        let batch_length = match &remote.client {
            Client::Webhook(webhook) if turn == Turn::First => webhook.events_per_request.max(1),
            Client::Webhook(_) => 1,
            _ => KAFKA_BATCH,
        };
        let mut sent = 0;
        let mut error = None;
        for batch in changes.chunks(batch_length) {
            let events: Vec<_> = batch.iter().map(|change| self.notification(change)).collect();
            let _permit = remote.requests.acquire().await;
            let result = match &remote.client {
                Client::Webhook(webhook) => webhook.send(message(&events)).await,
                // Kafka does not reject single events, so every error becomes `Busy`, which counts against no change.
                Client::Kafka(kafka) => {
                    kafka.send(lane, lane_count, &events).await.map_err(|error| RemoteError::Busy(error.to_string()))
                }
                Client::S3(_) => Err(RemoteError::Busy("an S3 service cannot receive notifications".to_owned())),
            };
            error = result.err();
            if error.is_some() {
                break;
            }
            sent += batch.len();
        }
        if sent == 0
            && let Some(cause) = &error
            && turn.rejects(changes[0].sequence, cause)
        {
            error = self.worker.reject(self.queue.bucket, changes[0].clone(), cause).await.err();
        }
        outcomes(group, sent, error.as_ref())
    }

    fn notification(&self, change: &Change) -> Notification {
        let event = change.record.event;
        let key = &change.record.key;
        let time = change.record.time;
        let rule = self.rules.iter().find(|(subscription, _)| subscription.selects(event, key.as_bytes()));
        let sequencer = format!("{:016X}", change.sequence);
        let requester = change.record.requester.as_ref();
        let principal = requester.map_or(SERVICE, |one| one.access_key_id.as_deref().unwrap_or("Anonymous"));
        let (request_id, host_id) = requester.map_or((&*sequencer, "cairn"), |one| (&one.request_id, &one.host_id));
        let address = requester.and_then(|one| one.address.as_deref()).unwrap_or(SERVICE);
        let [principal, address, request_id, host_id, rule] =
            [principal, address, request_id, host_id, rule.map_or("", |(_, id)| id)].map(Value::from);
        let opening = &self.opening;
        let object = object(change, &sequencer, change.version_id(self.queue.bucket));
        let when = date::iso8601_string(time.0);
        let name = event.name();
        // This is text, so that the shared members are not copied and serialized for each event.
        let record = [
            format!(r#"{opening},"configurationId":{rule},"object":{object}}},"eventTime":"{when}","eventName":"{name}""#),
            format!(r#""userIdentity":{{"principalId":{principal}}},"requestParameters":{{"sourceIPAddress":{address}}}"#),
            format!(r#""responseElements":{{"x-amz-request-id":{request_id},"x-amz-id-2":{host_id}}}}}"#),
        ]
        .join(",");
        Notification { subject: format!("{}/{key}", self.bucket), time, record }
    }
}

/// The queue's remote, if it allows the bucket's tenant (N6).
async fn allowed_remote(worker: &Worker, queue: &QueueRecord) -> RemoteResult<std::sync::Arc<Remote>> {
    let remote = worker.remotes.connected(&queue.remote).await?;
    if remote.record.allows(queue.tenant, None) { Ok(remote) } else { Err(not_allowed(&queue.remote)) }
}

/// The outcomes of a group whose first `sent` events have arrived.
fn outcomes(group: Vec<Work>, mut sent: usize, error: Option<&RemoteError>) -> Vec<Outcome> {
    let mut all = Vec::with_capacity(group.len());
    for Work { key, changes, .. } in group {
        let (arrived, rest) = changes.split_at(sent.min(changes.len()));
        sent -= arrived.len();
        let finished = arrived.iter().map(|change| change.sequence).collect();
        let stalled = match (rest.first(), error) {
            (Some(failed), Some(error)) => Some(Stalled { at: failed.sequence, error: error.clone() }),
            _ => None,
        };
        all.push(Outcome { key, finished, is_accepted: !arrived.is_empty(), stalled });
    }
    all
}

fn object(change: &Change, sequencer: &str, version_id: Option<VersionId>) -> Value {
    // AWS encodes the key like a form value, and keeps its slashes.
    let key = percent::encode(change.record.key.as_str(), true).replace("%20", "+");
    let mut object = json!({ "key": key, "sequencer": sequencer });
    if let Some(etag) = change.record.etag {
        object["size"] = change.record.length.into();
        object["eTag"] = etag.to_string().into();
    }
    if let Some(id) = version_id {
        object["versionId"] = id.to_string().into();
    }
    object
}
