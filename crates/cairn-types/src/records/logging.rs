//! A bucket's server access logging (AWS, `BucketLoggingStatus`; ADR 72).

use crate::codec::{fields, numbered, record};
use crate::{BucketId, BucketName};

/// Where the gateways write the log of a bucket's requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggingRecord {
    /// The target bucket, as the configuration names it.
    pub target: BucketName,
    /// The bucket that had this name when the configuration was stored. No later bucket gets the logs.
    pub target_id: BucketId,
    /// The start of the key of each log object.
    pub prefix: String,
    /// The rest of that key. `None` means [`LogKeyFormat::Simple`].
    pub key_format: Option<LogKeyFormat>,
}

/// AWS's `TargetObjectKeyFormat`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKeyFormat {
    /// A time and a unique string.
    Simple,
    /// A path of the account, the region, the bucket and the day of the requests, followed by a time and a unique string.
    PartitionedByEventTime,
    /// Like [`Self::PartitionedByEventTime`], but with the day of the delivery.
    PartitionedByDeliveryTime,
}

numbered!(LogKeyFormat, "a key format" { 1 => Simple, 2 => PartitionedByEventTime, 3 => PartitionedByDeliveryTime });
fields!(LoggingRecord { target, target_id, prefix, key_format });
record!(LoggingRecord, "logging");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 5.
    #[test]
    fn a_logging_configuration_keeps_its_encoding() {
        let target = "logs".parse().unwrap();
        let key_format = Some(LogKeyFormat::PartitionedByEventTime);
        let record = LoggingRecord { target, target_id: BucketId(7), prefix: "a/".to_owned(), key_format };
        assert_encoding(&record, b"\x01\x04logs\x07\x02a/\x01\x02");
    }
}
