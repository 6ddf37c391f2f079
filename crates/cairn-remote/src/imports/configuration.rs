//! Reads a source bucket's configuration, and translates it with the S3 API's own parsers.

use cairn_s3::operation::{
    ConfigDocument, TagTarget, parse_lock_configuration, parse_ownership_controls, parse_public_access_block, parse_tagging,
};
use cairn_s3::xml::import::Imported;
use cairn_s3_wire::xml::{self, Element};
use cairn_store::api::{
    Bucket, BucketConfigChange, BucketSetting, BucketTagsRecord, LockConfiguration, ObjectOwnership, PublicAccessBlock,
    Versioning,
};
use cairn_store::encryption::{DefaultEncryption, EncryptionRecord};
use cairn_types::codec::Record as _;
use cairn_types::records::{AclRecord, ImportRecord, OwnershipRecord, Permission, PolicyRecord};
use cairn_types::{AccountId, WallTime};
use xxhash_rust::xxh3::xxh3_128;

use super::policy;
use super::source::{Software, SourceBucket, parse, public_grants, response_date};
use crate::{RemoteError, RemoteResult};

/// One setting, with the name and the digest by which a change on the source is noticed.
pub struct Setting {
    pub name: &'static str,
    pub digest: [u8; 16],
    pub change: BucketSetting,
}

/// A source bucket's configuration, as Cairn will store it.
pub struct Configuration {
    pub versioning: Versioning,
    pub lock: Option<LockConfiguration>,
    pub settings: Vec<Setting>,
    pub notes: Vec<String>,
    /// Differences in behaviour that applications will notice, although no setting is left out. Only the plan shows them.
    pub differences: Vec<String>,
    pub reads_acls: bool,
    pub default_encryption: Option<DefaultEncryption>,
    /// The source's clock.
    pub now: Option<WallTime>,
}

impl Configuration {
    fn add(&mut self, name: &'static str, change: BucketConfigChange) {
        let digest = xxh3_128(change.value.as_deref().unwrap_or_default()).to_be_bytes();
        self.settings.push(Setting { name, digest, change: BucketSetting::Config(change) });
    }
}

impl SourceBucket {
    /// Reads one document of the bucket. `None` if it has none, or the source lacks the feature.
    async fn subresource(&self, name: &str) -> RemoteResult<Option<String>> {
        match self.document(name).await? {
            // A source that does not know the parameter lists the bucket.
            Ok((_, document)) if xml::parse(&document, "ListBucketResult").is_ok() => Ok(None),
            Ok((_, document)) => Ok(Some(String::from_utf8_lossy(&document).into_owned()).filter(|text| !text.trim().is_empty())),
            Err(refusal)
                if matches!(refusal.status.as_u16(), 404 | 405 | 501) && !matches!(&*refusal.code, "" | "NoSuchBucket") =>
            {
                Ok(None)
            }
            // Garage reports a missing document with a 404 that has no error code. Accept that only for CORS and lifecycle rules:
            // a proxy could send the same response, and a policy that is wrongly taken as absent could widen access.
            Err(refusal)
                if refusal.status.as_u16() == 404 && refusal.code.is_empty() && ["cors", "lifecycle"].contains(&name) =>
            {
                Ok(None)
            }
            Err(refusal) => Err(refusal.into()),
        }
    }

    /// `block` is the Block Public Access of the destination's tenant.
    pub async fn configuration(&self, name: &str, owner: AccountId, block: PublicAccessBlock) -> RemoteResult<Configuration> {
        let (headers, versioning) = match self.document("versioning").await? {
            Err(refusal) if refusal.code == "NoSuchBucket" => {
                return Err(RemoteError::NotFound(format!("the source has no bucket {name:?}")));
            }
            Err(refusal) if refusal.status.as_u16() == 501 => (http::HeaderMap::new(), Element::default()),
            answer => {
                let (headers, document) = answer?;
                (headers, parse(&document, "VersioningConfiguration")?)
            }
        };
        let software = Software::of(&headers);
        let lock = self.subresource("object-lock").await?.filter(|text| text.contains(">Enabled<"));
        let lock = lock.map(|text| parse_lock_configuration(text.as_bytes())).transpose();
        let mut config = Configuration {
            versioning: match versioning.child_text("Status") {
                Some("Enabled") => Versioning::Enabled,
                Some("Suspended") => Versioning::Suspended,
                _ => Versioning::Unversioned,
            },
            lock: lock
                .map_err(|error| RemoteError::Invalid(format!("its Object Lock cannot be imported: {}", error.message())))?,
            settings: Vec::new(),
            notes: blind_spot(software).map(str::to_owned).into_iter().collect(),
            differences: Vec::new(),
            reads_acls: false,
            default_encryption: None,
            now: response_date(&headers),
        };
        if versioning.child("ExcludedPrefixes").is_some() || versioning.child_text("ExcludeFolders") == Some("true") {
            config.notes.push("Versioning will also apply to the prefixes and folders that the source excludes".to_owned());
        }
        self.read_access(&mut config, name, owner, block, software).await?;
        self.read_documents(&mut config).await?;
        config.differences = differences(software, !is_absent(&config.settings, "cors"));
        if block != PublicAccessBlock::NONE {
            let note = "Block Public Access is set for the tenant or the service, so public policies and ACLs are refused or have \
                        no effect; see `cairn admin public-access show`";
            config.differences.push(note.to_owned());
        }
        for (name, what) in
            [("notification", "Event notifications"), ("replication", "Replication rules"), ("logging", "Server access logs")]
        {
            // These settings are only reported, so errors are ignored: the remote's access key need not be allowed to read them.
            let text = self.subresource(name).await.unwrap_or_default().unwrap_or_default();
            if ["<Event>", "<Rule>", "<TargetBucket>"].iter().any(|element| text.contains(element)) {
                config.notes.push(format!("{what} are left out"));
            }
        }
        Ok(config)
    }

    async fn read_access(
        &self,
        config: &mut Configuration,
        name: &str,
        owner: AccountId,
        inherited: PublicAccessBlock,
        software: Software,
    ) -> RemoteResult<()> {
        let everything = PublicAccessBlock {
            block_public_acls: true,
            ignore_public_acls: true,
            block_public_policy: true,
            restrict_public_buckets: true,
        };
        let own = self.subresource("publicAccessBlock").await?;
        let own = own.map_or(PublicAccessBlock::NONE, |text| parse_public_access_block(text.as_bytes()).unwrap_or(everything));
        let digest = xxh3_128(format!("{own:?}").as_bytes()).to_be_bytes();
        config.settings.push(Setting {
            name: "public-access-block",
            digest,
            change: BucketSetting::PublicAccessBlock(Some(own)),
        });

        let blocks_policy = own.restrict_public_buckets || inherited.block_public_policy;
        let text = self.subresource("policy").await?;
        let change = text.and_then(|text| policy::translate(&text, name, software, blocks_policy, &mut config.notes));
        config.add("policy", change.unwrap_or_else(BucketConfigChange::delete::<PolicyRecord>));

        let blocks_acls = own.ignore_public_acls || inherited.block_public_acls;
        self.read_acl(config, owner, blocks_acls, software).await
    }

    /// Reads the bucket's Object Ownership and its ACL. With `blocks_acls`, Block Public Access ignores or refuses a public ACL.
    async fn read_acl(
        &self,
        config: &mut Configuration,
        owner: AccountId,
        blocks_acls: bool,
        software: Software,
    ) -> RemoteResult<()> {
        let ownership =
            self.subresource("ownershipControls").await?.and_then(|text| parse_ownership_controls(text.as_bytes()).ok());
        // MinIO has no ACLs. SeaweedFS stores those of objects, but enforces only a bucket's public READ.
        let has_acls = software != Software::Minio && ownership != Some(ObjectOwnership::BucketOwnerEnforced) && !blocks_acls;
        config.reads_acls = has_acls && software != Software::Seaweedfs;
        let text = if has_acls { self.subresource("acl").await? } else { None };
        let (mut acl, is_narrowed) = match text {
            Some(text) => public_grants(&parse(text.as_bytes(), "AccessControlPolicy")?, owner),
            None => (None, false),
        };
        if is_narrowed {
            config.notes.push("ACL grants to other accounts of the source are left out, also those of objects".to_owned());
        }
        if software == Software::Seaweedfs
            && let Some(acl) = &mut acl
        {
            acl.grants.retain(|grant| !grant.grantee.is_public() || grant.permission == Permission::Read);
            config.notes.push(
                "The public ACL allows only listings here; use `cairn admin bucket publish BUCKET --all` for the objects"
                    .to_owned(),
            );
        }
        let needs_acls = config.reads_acls || acl.is_some();
        let default_ownership = if needs_acls { Some(ObjectOwnership::BucketOwnerPreferred) } else { None };
        let ownership = ownership.or(default_ownership).map(|ownership| BucketConfigChange::put(&OwnershipRecord { ownership }));
        config.add("ownership", ownership.unwrap_or_else(BucketConfigChange::delete::<OwnershipRecord>));
        config.add("acl", acl.as_ref().map_or_else(BucketConfigChange::delete::<AclRecord>, BucketConfigChange::put));
        Ok(())
    }

    async fn read_documents(&self, config: &mut Configuration) -> RemoteResult<()> {
        let tags = self.subresource("tagging").await?.map(|text| parse_tagging(text.as_bytes(), TagTarget::Bucket)).transpose();
        let tags = tags.unwrap_or_else(|error| {
            config.notes.push(format!("The bucket's tags are left out: {}", error.message()));
            None
        });
        let tags = tags.filter(|tags| !tags.is_empty()).map(|tags| BucketConfigChange::put(&BucketTagsRecord { tags }));
        config.add("tagging", tags.unwrap_or_else(BucketConfigChange::delete::<BucketTagsRecord>));

        for kind in ConfigDocument::ALL {
            if ["ownership", "notification", "replication", "logging"].contains(&kind.name) {
                continue;
            }
            let parse = |text: &str| Imported::read(&kind.schema, text).and_then(|imported| (kind.parse)(&imported));
            let text = match (kind.name, self.subresource(kind.name).await?) {
                ("lifecycle", Some(text)) => usable_rules(&text, |text| parse(text).err(), &mut config.notes),
                // MinIO's ARN of a key has no region and no account.
                ("encryption", Some(text)) if !text.contains(":key/") && !text.contains(":alias/") => {
                    Some(text.replace("arn:aws:kms:", ""))
                }
                (_, text) => text,
            };
            let change = match text.as_deref().map(parse) {
                Some(Ok(change)) => change,
                Some(Err(error)) if kind.name == "encryption" => {
                    config.notes.push(format!("The default encryption becomes SSE-S3: {}", error.message()));
                    let default = Some(DefaultEncryption::Store);
                    BucketConfigChange::put(&EncryptionRecord { default, bucket_key: false, blocks_customer_keys: None })
                }
                Some(Err(error)) => {
                    config.notes.push(format!("The {} configuration is left out: {}", kind.name, error.message()));
                    (kind.delete)()
                }
                None => (kind.delete)(),
            };
            if kind.name == "encryption" {
                config.default_encryption =
                    change.value.as_ref().map(EncryptionRecord::decode).transpose()?.and_then(|record| record.default);
            }
            for warning in kind.warnings_of(change.clone()).iter().take(WARNINGS_MAX) {
                config.notes.push(format!("{:.600}", warning.trim_end_matches('.')));
            }
            config.add(kind.name, change);
        }
        Ok(())
    }
}

/// The most warnings of one configuration document that become notes. The import's record stores the notes.
const WARNINGS_MAX: usize = 5;

/// The period of a bucket's default retention.
pub fn default_retention_days(lock: Option<LockConfiguration>) -> Option<u32> {
    lock?.default_retention.map(|default| default.period.days())
}

fn is_absent(settings: &[Setting], name: &str) -> bool {
    let is_deleted = |setting: &Setting| matches!(&setting.change, BucketSetting::Config(change) if change.value.is_none());
    settings.iter().any(|setting| setting.name == name && is_deleted(setting))
}

/// What neither the copy nor its check can see (I6).
fn blind_spot(software: Software) -> Option<&'static str> {
    match software {
        Software::Conformant => None,
        Software::Minio => Some(
            "No check can see a key below another key, such as a/b beside a, because MinIO serves it but does not list it. \
             Such a key is imported only if a client requests it between the switch and the end of the import",
        ),
        Software::Seaweedfs | Software::Unknown => {
            Some("No check can see an object or an older version that the source serves but leaves out of both its listings")
        }
    }
}

/// Describes the cases in which the source's software accepts more than S3 does.
fn differences(software: Software, has_cors: bool) -> Vec<String> {
    let source = match software {
        Software::Conformant => return Vec::new(),
        Software::Minio => "MinIO",
        Software::Seaweedfs => "SeaweedFS",
        Software::Unknown => "The source, if it is like MinIO,",
    };
    let cors = "allows every origin by default, and Cairn none. For browsers, set CORS rules with `cairn admin bucket set \
                BUCKET --cors FILE`";
    let acl = "accepts x-amz-acl, and Cairn rejects a public ACL unless ACLs are enabled. For applications that send one, set \
               ObjectWriter with `cairn admin bucket set BUCKET --ownership FILE`. The ACL then makes the object public";
    let slash = "ignores a slash at the start of a key. In Cairn, /a and a are different keys, and no option changes that. Remove \
                 the slash in the application";
    let differences: &[&str] = if has_cors { &[acl, slash] } else { &[cors, acl, slash] };
    differences.iter().map(|text| format!("{source} {text}")).collect()
}

/// The note on lifecycle rules that the source had at an earlier pass. Cairn does not keep them, because they delete data.
pub fn removed_lifecycle(bucket: &Bucket, record: &ImportRecord, settings: &[Setting]) -> Option<String> {
    // The stored note is recognized by this text, so it must never change.
    const START: &str = "The source no longer has its lifecycle rules, so the bucket has none";
    const RULES_BYTES_MAX: usize = 4096;
    if !is_absent(settings, "lifecycle") {
        return None;
    }
    let setting = settings.iter().find(|setting| setting.name == "lifecycle")?;
    let was_just_removed = record.documents.iter().any(|(name, digest)| name == setting.name && *digest != setting.digest);
    if !was_just_removed {
        return record.notes.iter().find(|note| note.starts_with(START)).cloned();
    }
    let kind = ConfigDocument::ALL.iter().find(|kind| kind.name == setting.name)?;
    let rules = (kind.read)(bucket).ok()??.finish();
    let rules = (rules.len() <= RULES_BYTES_MAX).then(|| format!(". They were: {}", String::from_utf8_lossy(&rules)));
    let advice = "If you only stopped them for the switch, set them with `cairn admin lifecycle set BUCKET --rules FILE`";
    Some(format!("{START}. {advice}{}", rules.unwrap_or_default()))
}

/// Returns a lifecycle configuration without the rules that `check` rejects, or `None` if none remains.
fn usable_rules(text: &str, check: impl Fn(&str) -> Option<cairn_s3::error::S3Error>, notes: &mut Vec<String>) -> Option<String> {
    let document = |rules: &str| format!("<LifecycleConfiguration>{rules}</LifecycleConfiguration>");
    let mut kept = String::new();
    for (number, (rule, _)) in (1..).zip(text.split("<Rule>").skip(1).filter_map(|rest| rest.split_once("</Rule>"))) {
        let rule = format!("<Rule>{rule}</Rule>");
        match check(&document(&rule)) {
            Some(error) => notes.push(format!("Lifecycle rule {number} is left out: {}", error.message())),
            None if rule.contains(">Disabled<") => {
                notes.push(format!("Lifecycle rule {number} is disabled on the source, and stays disabled here"));
                kept.push_str(&rule);
            }
            None => kept.push_str(&rule),
        }
    }
    (!kept.is_empty()).then(|| document(&kept))
}
