//! The kinds of bucket configuration that administrators set from a file. The S3 API's own parsers validate the values.

use cairn_store::api::{Bucket, BucketConfigChange};
use cairn_types::records::{CorsRecord, LifecycleRecord};

use crate::error::{S3Error, S3Result};
use crate::xml::export::to_json;
use crate::xml::import::{Imported, MINIMUM_SIZE};
use crate::xml::schema::Schema;
use crate::xml::writer::XmlWriter;

/// One kind of bucket configuration, as the S3 API reads and writes it.
#[derive(Debug)]
pub struct ConfigDocument {
    /// Its name in the admin API.
    pub name: &'static str,
    /// The structure of its document.
    pub schema: Schema,
    /// Returns the bucket's document, or `None` if it has none.
    pub read: fn(&Bucket) -> S3Result<Option<XmlWriter>>,
    /// Validates a document, and returns the change that stores it.
    pub parse: fn(&Imported) -> S3Result<BucketConfigChange>,
    /// Returns the change that deletes it.
    pub delete: fn() -> BucketConfigChange,
}

impl ConfigDocument {
    /// A sentence for each part of the configuration that S3 accepts, but that does not have the effect that its text suggests.
    #[must_use]
    pub fn warnings(&self, config: &cairn_store::api::BucketConfig) -> Vec<String> {
        let warnings = match self.name {
            "cors" => config.get().ok().flatten().map(CorsRecord::warnings),
            "lifecycle" => lifecycle_warnings(config),
            _ => None,
        };
        warnings.unwrap_or_default()
    }

    /// Like [`Self::warnings`], for a change that is not stored.
    #[must_use]
    pub fn warnings_of(&self, change: BucketConfigChange) -> Vec<String> {
        let mut config = cairn_store::api::BucketConfig::default();
        config.apply(change);
        self.warnings(&config)
    }

    /// Validates a file for a bucket, and returns the change that stores it.
    pub fn import(&self, bucket: &Bucket, text: &str) -> S3Result<BucketConfigChange> {
        let mut imported = Imported::read(&self.schema, text)?;
        imported.complete(&self.schema, || (self.read)(bucket))?;
        (self.parse)(&imported)
    }

    /// Returns the bucket's document as the JSON of the AWS CLI, or `None` if it has none.
    pub fn export(&self, bucket: &Bucket) -> S3Result<Option<serde_json::Value>> {
        let Some(writer) = (self.read)(bucket)? else { return Ok(None) };
        let mut json = to_json(&self.schema, &self.schema.parse(&writer.finish())?);
        if self.name == "lifecycle" && matches!(bucket.config.get(), Ok(Some(LifecycleRecord { minimum_size_varies: true, .. })))
        {
            json[MINIMUM_SIZE] = super::lifecycle::VARIES.into();
        }
        Ok(Some(json))
    }
}

/// Computing these warnings compares every rule with every other, so they are cached with the record, unless they are too large.
fn lifecycle_warnings(config: &cairn_store::api::BucketConfig) -> Option<Vec<String>> {
    const KEPT_BYTES_MAX: usize = 16 << 10;
    let mut just_computed = None;
    let cached = config.compiled(|record: &LifecycleRecord| {
        let warnings = just_computed.insert(record.warnings());
        let bytes: usize = warnings.iter().map(String::len).sum();
        if bytes <= KEPT_BYTES_MAX { Some(warnings.clone()) } else { None }
    });
    let Ok(Some(cached)) = cached else { return None };
    if let Some(warnings) = cached.clone().or(just_computed) {
        return Some(warnings);
    }
    // An earlier call has found them too large to keep.
    config.get().ok().flatten().map(LifecycleRecord::warnings)
}

/// Returns a configuration's XML. The S3 API's size limit applies, so that a client can send it back.
pub(super) fn xml_within(imported: &Imported, bytes_max: usize) -> S3Result<bytes::Bytes> {
    let xml = imported.to_xml();
    if xml.len() > bytes_max {
        return Err(S3Error::invalid_request(format!("It has {} bytes as XML, and the limit is {bytes_max}.", xml.len())));
    }
    Ok(xml)
}
