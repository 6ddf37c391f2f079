//! Produces events to a Kafka topic. A message counts as delivered when all in-sync replicas have it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rskafka::BackoffConfig;
use rskafka::chrono::DateTime;
use rskafka::client::partition::{Compression, PartitionClient, UnknownTopicHandling};
use rskafka::client::{ClientBuilder, Credentials, SaslConfig};
use rskafka::record::Record;
use tokio_rustls::rustls::ClientConfig;

use super::events::{Notification, message};
use crate::{RemoteError, RemoteResult};

/// The deadline for connecting to all partitions, and for one batch.
const TIMEOUT: Duration = Duration::from_secs(20);
/// How long the library repeats a request by itself. The worker's backoff covers longer outages.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

pub struct Kafka {
    brokers: String,
    topic: String,
    tls: Option<Arc<ClientConfig>>,
    sasl: Option<SaslConfig>,
    /// The client of each partition, in order. A failure discards them, so that the next attempt finds the current leaders.
    partitions: Mutex<Option<Arc<[PartitionClient]>>>,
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
            partitions: Mutex::default(),
        })
    }

    /// Connects if necessary. The result is never empty.
    pub async fn partitions(&self) -> RemoteResult<Arc<[PartitionClient]>> {
        if let Some(partitions) = self.partitions.lock().clone() {
            return Ok(partitions);
        }
        let partitions: Arc<[_]> = self.attempt(Box::pin(self.connect())).await?.into();
        if partitions.is_empty() {
            let topic = &self.topic;
            return Err(RemoteError::Invalid(format!("Kafka has no topic {topic:?} that this user may see; create it first")));
        }
        Ok(self.partitions.lock().insert(partitions).clone())
    }

    async fn connect(&self) -> Result<Vec<PartitionClient>, rskafka::client::error::Error> {
        let backoff = BackoffConfig { deadline: Some(RETRY_PERIOD), ..BackoffConfig::default() };
        let mut builder = ClientBuilder::new(self.brokers.split(',').map(str::to_owned).collect()).client_id("cairn");
        if let Some(tls) = &self.tls {
            builder = builder.tls_config(tls.clone());
        }
        if let Some(sasl) = &self.sasl {
            builder = builder.sasl_config(sasl.clone());
        }
        let client = builder.backoff_config(backoff).build().await?;
        let numbers =
            client.list_topics().await?.into_iter().filter(|topic| topic.name == self.topic).flat_map(|topic| topic.partitions);
        let numbers: Vec<i32> = numbers.collect();
        let connect = |number| client.partition_client(self.topic.clone(), number, UnknownTopicHandling::Error);
        futures::future::try_join_all(numbers.into_iter().map(connect)).await
    }

    /// Appends the events to a partition, which the caller chose among `count`.
    pub async fn send(&self, (partition, count): (usize, usize), events: &[Notification]) -> RemoteResult<()> {
        let partitions = self.partitions().await?;
        let changed = || RemoteError::Unavailable("the number of the topic's partitions has changed".to_owned());
        let partition = partitions.get(partition).filter(|_| partitions.len() == count).ok_or_else(changed)?;
        let records = events.iter().map(|event| Record {
            key: Some(event.subject.clone().into_bytes()),
            value: Some(message(std::slice::from_ref(event)).into_bytes()),
            headers: BTreeMap::new(),
            timestamp: DateTime::from_timestamp_millis(event.time.0.cast_signed()).unwrap_or_default(),
        });
        self.attempt(Box::pin(partition.produce(records.collect(), Compression::NoCompression))).await.map(drop)
    }

    async fn attempt<T>(&self, request: impl Future<Output = Result<T, rskafka::client::error::Error>>) -> RemoteResult<T> {
        let cause = match tokio::time::timeout(TIMEOUT, request).await {
            Ok(Ok(result)) => return Ok(result),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no response within {} s", TIMEOUT.as_secs()),
        };
        *self.partitions.lock() = None;
        let advice = "Check the brokers, and the remote's TLS and SASL options";
        Err(RemoteError::Unavailable(format!("Kafka at {} failed: {}. {advice}", self.brokers, cause.trim_end_matches('.'))))
    }
}
