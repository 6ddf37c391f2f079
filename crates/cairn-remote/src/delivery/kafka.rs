//! Produces events to a Kafka topic. A message counts as delivered when all in-sync replicas have it.
//!
//! A broker that enforces a quota stores a batch, and asks the producer to pause. rskafka's client then sends the batch again,
//! which multiplies the events and never ends. So this module uses only the library's protocol layer, and pauses itself.

use std::collections::HashMap;
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use rskafka::client::{Credentials, SaslConfig};
use rskafka::messenger::Messenger;
use rskafka::protocol::messages::{
    MetadataRequest, MetadataRequestTopic, ProduceRequest, ProduceRequestPartitionData, ProduceRequestTopicData,
    ReadVersionedType, RequestBody, WriteVersionedType,
};
use rskafka::protocol::primitives::{Boolean, Int16, Int32, NullableString, Records, String_};
use rskafka::protocol::record::{ControlBatchOrRecords, Record, RecordBatch, RecordBatchCompression, RecordBatchTimestampType};
use tokio::io::{AsyncRead, AsyncWrite, BufStream};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;

use super::events::{Notification, message};
use crate::{RemoteError, RemoteResult};

/// The deadline for one request, without the pause before it.
const TIMEOUT: Duration = Duration::from_secs(20);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a leader waits for its replicas, in milliseconds.
const REPLICA_TIMEOUT_MS: i32 = 15_000;
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// The value of `acks` that makes a leader wait for all in-sync replicas.
const ACKS_ALL: i16 = -1;

type Failure = Box<dyn std::error::Error + Send + Sync>;
type Connection = Messenger<BufStream<Box<dyn Stream>>>;

trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Stream for T {}

/// A broker gets one request at a time, because it reads none during a pause.
#[derive(Default)]
struct Broker {
    connection: Option<Connection>,
    paused_until: Option<Instant>,
}

pub struct Kafka {
    brokers: String,
    topic: String,
    tls: Option<Arc<ClientConfig>>,
    sasl: Option<SaslConfig>,
    /// The state of each broker, by `HOST:PORT`.
    connections: parking_lot::Mutex<HashMap<String, Arc<Mutex<Broker>>>>,
    /// The address of each partition's leader, if it has one. A failed produce request clears this cache.
    leaders: Mutex<Option<Arc<[Option<String>]>>>,
}

impl Kafka {
    /// `sasl` is the mechanism and the user.
    pub fn new(
        brokers: &str,
        topic: &str,
        tls: Option<Arc<ClientConfig>>,
        sasl: Option<&(String, String)>,
        password: &str,
    ) -> RemoteResult<Self> {
        let has_port =
            |broker: &str| broker.rsplit_once(':').is_some_and(|(host, port)| !host.contains('/') && port.parse::<u16>().is_ok());
        if !brokers.split(',').all(has_port) {
            return Err(RemoteError::Invalid("the brokers must look like kafka-1.example:9092,kafka-2.example:9092".to_owned()));
        }
        let sasl = sasl.map(|(mechanism, user)| {
            let credentials = Credentials::new(user.clone(), password.to_owned());
            match mechanism.as_str() {
                "PLAIN" => Ok(SaslConfig::Plain(credentials)),
                "SCRAM-SHA-256" => Ok(SaslConfig::ScramSha256(credentials)),
                "SCRAM-SHA-512" => Ok(SaslConfig::ScramSha512(credentials)),
                _ => Err(RemoteError::Invalid("the SASL mechanism must be PLAIN, SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())),
            }
        });
        Ok(Self {
            brokers: brokers.to_owned(),
            topic: topic.to_owned(),
            tls,
            sasl: sasl.transpose()?,
            connections: parking_lot::Mutex::default(),
            leaders: Mutex::default(),
        })
    }

    /// The number of the topic's partitions, which is at least one.
    pub async fn partitions(&self) -> RemoteResult<usize> {
        Ok(self.leaders().await?.len())
    }

    async fn leaders(&self) -> RemoteResult<Arc<[Option<String>]>> {
        let mut known = self.leaders.lock().await;
        if let Some(leaders) = &*known {
            return Ok(leaders.clone());
        }
        let mut found = Err(Failure::from("there is no broker"));
        for address in self.brokers.split(',') {
            let topics = Some(vec![MetadataRequestTopic { name: String_(self.topic.clone()) }]);
            let request = MetadataRequest { topics, allow_auto_topic_creation: Some(Boolean(false)) };
            found = self.request(address, request, |response| response.throttle_time_ms).await;
            if found.is_ok() {
                break;
            }
        }
        let found = found.map_err(|cause| self.failed(&cause))?;
        let mut partitions: Vec<_> = found.topics.iter().flat_map(|topic| &topic.partitions).collect();
        if partitions.is_empty() {
            let topic = &self.topic;
            return Err(RemoteError::Invalid(format!("Kafka has no topic {topic:?} that this user may see; create it first")));
        }
        partitions.sort_by_key(|partition| partition.partition_index.0);
        let leaders = partitions.iter().map(|partition| {
            let leader = found.brokers.iter().find(|broker| broker.node_id == partition.leader_id)?;
            Some(format!("{}:{}", leader.host.0, leader.port.0))
        });
        Ok(known.insert(leaders.collect()).clone())
    }

    /// Appends the events to a partition, which the caller chose among `count`.
    pub async fn send(&self, partition: usize, count: usize, events: &[Notification]) -> RemoteResult<()> {
        let leaders = self.leaders().await?;
        let Err(cause) = self.produce(&leaders, partition, count, events).await else { return Ok(()) };
        *self.leaders.lock().await = None;
        Err(self.failed(&cause))
    }

    async fn produce(
        &self,
        leaders: &[Option<String>],
        partition: usize,
        count: usize,
        events: &[Notification],
    ) -> Result<(), Failure> {
        if leaders.len() != count || partition >= count {
            return Err("the number of the topic's partitions has changed".into());
        }
        let Some(leader) = &leaders[partition] else { return Err(format!("partition {partition} has no leader").into()) };
        let response = self.request(leader, self.batch(partition, events), |response| response.throttle_time_ms).await?;
        let of_partition = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let of_partition = of_partition.ok_or("the response lacks the partition")?;
        match of_partition.error {
            Some(error) => Err(format!("the leader of partition {partition} answered {error:?}").into()),
            None => Ok(()),
        }
    }

    fn batch(&self, partition: usize, events: &[Notification]) -> ProduceRequest {
        let times = || events.iter().map(|event| event.time.0.cast_signed());
        let first_timestamp = times().next().unwrap_or_default();
        let records = (0..).zip(events).map(|(offset_delta, event)| Record {
            key: Some(event.subject.clone().into_bytes()),
            value: Some(message(std::slice::from_ref(event)).into_bytes()),
            timestamp_delta: event.time.0.cast_signed() - first_timestamp,
            offset_delta,
            headers: Vec::new(),
        });
        let records: Vec<Record> = records.collect();
        // The producer has no ID, so it is neither idempotent nor transactional.
        let batch = RecordBatch {
            first_timestamp,
            max_timestamp: times().max().unwrap_or_default(),
            timestamp_type: RecordBatchTimestampType::CreateTime,
            compression: RecordBatchCompression::NoCompression,
            base_offset: 0,
            last_offset_delta: records.last().map_or(0, |last| last.offset_delta),
            records: ControlBatchOrRecords::Records(records),
            partition_leader_epoch: -1,
            producer_id: -1,
            producer_epoch: -1,
            base_sequence: -1,
            is_transactional: false,
        };
        let data =
            ProduceRequestPartitionData { index: Int32(i32::try_from(partition).unwrap_or(-1)), records: Records(vec![batch]) };
        ProduceRequest {
            topic_data: vec![ProduceRequestTopicData { name: String_(self.topic.clone()), partition_data: vec![data] }],
            acks: Int16(ACKS_ALL),
            timeout_ms: Int32(REPLICA_TIMEOUT_MS),
            transactional_id: NullableString(None),
        }
    }

    /// Waits for the broker's pause to end, and sends one request. `pause` reads the length of the next pause from the response,
    /// in milliseconds.
    async fn request<R>(
        &self,
        address: &str,
        request: R,
        pause: fn(&R::ResponseBody) -> Option<Int32>,
    ) -> Result<R::ResponseBody, Failure>
    where
        R: RequestBody + WriteVersionedType<Vec<u8>> + Send,
        R::ResponseBody: ReadVersionedType<Cursor<Vec<u8>>>,
    {
        let broker = self.connections.lock().entry(address.to_owned()).or_default().clone();
        let mut broker = broker.lock().await;
        if let Some(until) = broker.paused_until {
            tokio::time::sleep_until(until).await;
        }
        // The connection is kept only if the request succeeds.
        let connection = broker.connection.take();
        let attempt = async {
            let connection = if let Some(open) = connection { open } else { Box::pin(self.connect(address)).await? };
            let response = connection.request(request).await?;
            Ok::<_, Failure>((connection, response))
        };
        let timed_out = |_| format!("no response within {} s", TIMEOUT.as_secs());
        let (connection, response) = tokio::time::timeout(TIMEOUT, attempt).await.map_err(timed_out)??;
        let pause = pause(&response).and_then(|pause| u64::try_from(pause.0).ok()).filter(|pause| *pause > 0);
        *broker =
            Broker { connection: Some(connection), paused_until: pause.map(|ms| Instant::now() + Duration::from_millis(ms)) };
        Ok(response)
    }

    async fn connect(&self, address: &str) -> Result<Connection, Failure> {
        let (host, port) = address.rsplit_once(':').ok_or("a broker has no port")?;
        let host = host.trim_matches(['[', ']']);
        let port: u16 = port.parse()?;
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, TcpStream::connect((host, port))).await;
        let socket = connected.map_err(|_| format!("no connection to {address} within {} s", CONNECT_TIMEOUT.as_secs()))??;
        socket.set_nodelay(true)?;
        let stream: Box<dyn Stream> = match &self.tls {
            Some(tls) => Box::new(TlsConnector::from(tls.clone()).connect(host.to_owned().try_into()?, socket).await?),
            None => Box::new(socket),
        };
        let mut connection = Messenger::new(BufStream::new(stream), RESPONSE_BYTES_MAX, "cairn".into());
        connection.sync_versions().await?;
        if let Some(sasl) = &self.sasl {
            connection.do_sasl(sasl.clone()).await?;
        }
        Ok(connection)
    }

    fn failed(&self, cause: &Failure) -> RemoteError {
        let cause = cause.to_string();
        let advice = "Check the brokers, and the remote's TLS and SASL options";
        RemoteError::Unavailable(format!("Kafka at {} failed: {}. {advice}", self.brokers, cause.trim_end_matches('.')))
    }
}
