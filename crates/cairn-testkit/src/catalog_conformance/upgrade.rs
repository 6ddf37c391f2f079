//! Store formats, bucket configuration by kind, and extended attributes.

use bytes::Bytes;
use cairn_catalog::state::{Table, tables};
use cairn_catalog::{
    BUCKET_CONFIG_LENGTH_MAX, BucketPart, BucketSetting, CatalogError, CatalogResult, ChangeVersion, ConfigureBucket,
    CreateAccessKey, CreateBucket, CreateUpload, DeleteBucket, ExpectedVersion, ImportRows, ImportedRow, KeySource, ListRows,
    ListedPart, NewContent, UpdateAccessKey, UploadName, Written,
};
use cairn_types::codec::{Field, Problem, Record};
use cairn_types::records::{
    BucketTagsRecord, CorsRecord, KeyDetails, KeyIssuer, KeyOrigin, Kind, KindChange, OfBucket, Registered, UploadAttributes,
    VersionChange, Versioning,
};
use cairn_types::{ObjectMetadata, StoreFormat, VersionId};

use super::directory::{cors_rule, put_tags, tags_of};
use super::{World, key, uploads};

/// A kind that only tests know, in both scopes. No production code and no SQL mentions it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Motto(pub String);

impl Record for Motto {
    const NAME: &'static str = "motto";
    const FORMAT: u8 = 1;

    fn write_fields(&self, out: &mut Vec<u8>) {
        self.0.write(out);
    }

    fn read_fields(_: u8, from: &mut Bytes) -> Result<Self, Problem> {
        String::read(from).map(Self)
    }
}

impl<Scope> Registered<Scope> for Motto {
    const KIND: Kind = Kind { number: 255, name: "a motto", since: StoreFormat::CURRENT };
}

/// Sets the motto.
#[must_use]
pub fn put_motto<Scope>(text: &str) -> KindChange<Scope> {
    KindChange::put(&Motto(text.to_owned()))
}

fn with_motto(text: &str) -> ObjectMetadata {
    let mut metadata = ObjectMetadata::default();
    metadata.attributes.apply(put_motto(text));
    metadata
}

async fn configure(world: &World<'_>, setting: BucketSetting) -> CatalogResult<()> {
    world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.map(drop)
}

async fn put_with_motto(world: &World<'_>, name: &str, text: &str) -> CatalogResult<Written> {
    let mut request = world.put_request(name, 1, NewContent::Inline(Bytes::from_static(b"body")));
    request.attributes.metadata = with_motto(text);
    world.catalog.commits().put_version(request).await
}

async fn upload_with_motto(world: &World<'_>, name: &str, text: &str) -> CatalogResult<UploadName> {
    let attributes = UploadAttributes { metadata: with_motto(text), ..UploadAttributes::default() };
    let request = CreateUpload { bucket: world.bucket, key: key(name), initiator: world.account, nonce: [1; 8], attributes };
    Ok(UploadName { bucket: world.bucket, key: key(name), upload_id: world.catalog.commits().create_upload(request).await? })
}

async fn change(world: &World<'_>, name: &str, change: VersionChange) -> CatalogResult<()> {
    world
        .catalog
        .commits()
        .change_version(ChangeVersion { bucket: world.bucket, key: key(name), version_id: None, change, expected: None })
        .await
        .map(drop)
}

async fn motto_of(world: &World<'_>, name: &str, version: Option<VersionId>) -> Option<String> {
    let found = world.get(name, version).await.unwrap();
    found.version.details.metadata.attributes.get::<Motto>().unwrap().map(|motto| motto.0.clone())
}

/// The number of rows in the configuration table, and in format 1's tables of tags and of CORS.
async fn row_counts(world: &World<'_>) -> [usize; 3] {
    let count = async |table: Table| world.catalog.rows(ListRows { table, after: None, limit: 10 }).await.unwrap().rows.len();
    [count(tables::BUCKET_CONFIG).await, count(tables::BUCKET_TAGS).await, count(tables::BUCKET_CORS).await]
}

async fn put_tags_and_cors(world: &World<'_>, team: &str) -> Vec<(String, String)> {
    let tags = vec![("team".to_owned(), team.to_owned())];
    configure(world, put_tags(&tags)).await.unwrap();
    configure(world, BucketSetting::Config(KindChange::put(&CorsRecord { rules: vec![cors_rule()] }))).await.unwrap();
    tags
}

/// U1: no new kind is written until the format is raised, and the format never falls.
pub async fn writes_a_new_kind_only_once_finalized(world: &World<'_>) {
    let formats = async || {
        let status = world.catalog.format_status().await.unwrap();
        (status.format, status.fence.oldest_allowed)
    };
    world.catalog.migrate_format().await.unwrap();
    assert_eq!(formats().await, (StoreFormat::OLDEST, StoreFormat::OLDEST));
    put_tags_and_cors(world, "alps").await;
    world.put("plain", 1, "text").await;
    let refused = Err(CatalogError::UpgradeRequired(<Motto as Registered<OfBucket>>::KIND));
    assert_eq!(configure(world, BucketSetting::Config(put_motto("early"))).await, refused);
    // Twice: a refusal must not open the fast path.
    for _ in 0..2 {
        assert_eq!(put_with_motto(world, "new", "early").await.map(drop), refused);
    }
    assert_eq!(upload_with_motto(world, "new", "early").await.map(drop), refused);
    assert_eq!(change(world, "plain", VersionChange::Attribute(put_motto("early"))).await, refused);
    let early = CreateBucket {
        tenant: world.tenant,
        name: "early".parse().unwrap(),
        owner: world.account,
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        config: vec![put_motto("early")],
        object_ownership: cairn_types::records::ObjectOwnership::default(),
        lock: None,
        part: BucketPart::Whole,
    };
    assert_eq!(world.catalog.commits().create_bucket(early.clone()).await.map(drop), refused);
    assert_eq!(world.object_names("", None).await, ["plain"]);
    assert_eq!(row_counts(world).await, [2, 0, 0]);

    let unknown = world.catalog.raise_format(StoreFormat(StoreFormat::CURRENT.0 + 1)).await;
    assert!(matches!(unknown, Err(CatalogError::Refused(_))), "{unknown:?}");
    let freeze = world.catalog.freeze_writes().await.unwrap();
    assert!(matches!(world.catalog.raise_format(StoreFormat::CURRENT).await, Err(CatalogError::Unavailable(_))));
    drop(freeze);
    assert_eq!(formats().await, (StoreFormat::OLDEST, StoreFormat::OLDEST));
    for format in [StoreFormat::CURRENT, StoreFormat::CURRENT, StoreFormat::V1] {
        world.catalog.raise_format(format).await.unwrap();
        assert_eq!(formats().await, (StoreFormat::CURRENT, StoreFormat::CURRENT));
    }
    let created = world.catalog.commits().create_bucket(early).await.unwrap();
    let stored = world.catalog.bucket(created.id).await.unwrap().unwrap().config;
    assert_eq!((stored.get(), &stored), (Ok(Some(&Motto("early".to_owned()))), &created.config));

    // A conditional change applies only to the state that the caller read. The first change makes that state stale.
    let version = world.get("plain", None).await.unwrap().version;
    let tags = version.details.tags;
    let attributes = version.details.metadata.attributes;
    let expected = ExpectedVersion { sequence: version.summary.sequence, tags, attributes };
    let replaced = ExpectedVersion { sequence: expected.sequence + 1, ..expected.clone() };
    let stale = Err(CatalogError::SourceChanged);
    for (expected, outcome) in [(replaced, stale.clone()), (expected.clone(), Ok(())), (expected, stale)] {
        let change = VersionChange::Attribute(put_motto("late"));
        let expected = Some(expected);
        let request = ChangeVersion { bucket: world.bucket, key: key("plain"), version_id: None, change, expected };
        assert_eq!(world.catalog.commits().change_version(request).await.map(drop), outcome);
    }
}

/// U3: the previous release cannot decode a key with an issuer.
pub async fn writes_an_issuer_only_once_finalized(world: &World<'_>) {
    let issuer = Some(KeyIssuer::Cosi { bucket: "shop/photos".to_owned(), account: "ba-1".to_owned() });
    for (format, id, stored) in [(StoreFormat::OLDEST, "EARLY", None), (StoreFormat::CURRENT, "LATE", issuer.clone())] {
        world.catalog.raise_format(format).await.unwrap();
        let request = CreateAccessKey {
            access_key_id: id.to_owned(),
            account: world.account,
            sealed_secret: Bytes::new(),
            grants: Vec::new(),
            expires: None,
            description: String::new(),
            details: KeyDetails { origin: KeyOrigin { issuer: issuer.clone(), ..KeyOrigin::default() }, ..KeyDetails::default() },
            source: KeySource::Generated,
        };
        assert_eq!(world.catalog.commits().create_access_key(request).await.unwrap().record.details.origin.issuer, stored);
        let update = UpdateAccessKey { issuer: issuer.clone(), ..UpdateAccessKey::of("EARLY") };
        assert_eq!(world.catalog.commits().update_access_key(update).await.unwrap().record.details.origin.issuer, stored);
    }
}

/// Rows of format 1 stay readable after the upgrade, and a deleted setting does not come back from its old table.
pub async fn moves_tags_and_cors_when_they_are_next_written(world: &World<'_>) {
    let old = vec![("team".to_owned(), "alps".to_owned())];
    let row = |table, value| ImportedRow::Plain { table, key: tables::bucket_key(world.bucket), value: Some(value) };
    let tags = row(tables::BUCKET_TAGS, BucketTagsRecord { tags: old.clone() }.encode());
    let cors = row(tables::BUCKET_CORS, CorsRecord { rules: vec![cors_rule()] }.encode());
    world.catalog.import_rows(ImportRows { session: world.session, rows: vec![tags, cors] }).await.unwrap();
    assert_eq!(tags_of(world, world.bucket).await, Ok(old));
    configure(world, BucketSetting::Config(KindChange::delete::<BucketTagsRecord>())).await.unwrap();
    assert_eq!((tags_of(world, world.bucket).await, row_counts(world).await), (Ok(Vec::new()), [0, 0, 1]));
    let new = put_tags_and_cors(world, "jura").await;
    assert_eq!((tags_of(world, world.bucket).await, row_counts(world).await), (Ok(new), [2, 0, 0]));
}

/// R3: a change raises the settings epoch. A kind belongs to one bucket, has a size limit, and is deleted with the bucket.
pub async fn keeps_a_new_kind_of_bucket_configuration(world: &World<'_>) {
    let catalog = &world.catalog;
    catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let other = world.make_bucket("other", Versioning::Unversioned).await;
    let motto = async |bucket| catalog.bucket(bucket).await.unwrap().unwrap().config.get::<Motto>().unwrap().cloned();
    let epoch = catalog.settings_epoch().await.unwrap();
    configure(world, BucketSetting::Config(put_motto("onwards"))).await.unwrap();
    assert!(catalog.settings_epoch().await.unwrap() > epoch);
    let too_long = configure(world, BucketSetting::Config(put_motto(&"x".repeat(BUCKET_CONFIG_LENGTH_MAX)))).await;
    assert!(matches!(too_long, Err(CatalogError::Refused(_))), "{too_long:?}");
    assert_eq!((motto(world.bucket).await, motto(other).await), (Some(Motto("onwards".to_owned())), None));
    catalog
        .commits()
        .delete_bucket(DeleteBucket { bucket: world.bucket, abort_uploads: true, period: std::time::Duration::ZERO })
        .await
        .unwrap();
    assert_eq!(row_counts(world).await, [0, 0, 0]);
}

/// An attribute stays with its version through overwrites, other changes and multipart completion.
pub async fn keeps_extended_attributes(world: &World<'_>) {
    world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
    let world = &world.in_bucket(world.make_bucket("versioned", Versioning::Enabled).await);
    // On PostgreSQL the state machine commits the first write, and the fast path the others.
    let mut versions = Vec::new();
    for text in ["first", "second", "third"] {
        versions.push((put_with_motto(world, "a", text).await.unwrap().version_id, text));
    }
    change(world, "a", VersionChange::Tags(vec![("a".to_owned(), "b".to_owned())])).await.unwrap();
    for (version, text) in versions {
        assert_eq!(motto_of(world, "a", Some(version)).await.as_deref(), Some(text));
    }
    change(world, "a", VersionChange::Attribute(put_motto("changed"))).await.unwrap();
    assert_eq!(motto_of(world, "a", None).await.as_deref(), Some("changed"));
    change(world, "a", VersionChange::Attribute(KindChange::delete::<Motto>())).await.unwrap();
    assert_eq!(motto_of(world, "a", None).await, None);

    let upload = upload_with_motto(world, "parts", "in parts").await.unwrap();
    let part = uploads::put_part(world, &upload, 1, NewContent::Inline(Bytes::from_static(b"part"))).await.unwrap();
    world
        .catalog
        .commits()
        .complete_upload(uploads::completion(&upload, &[ListedPart { part_number: 1, sequence: part.sequence }], 1))
        .await
        .unwrap();
    assert_eq!(motto_of(world, "parts", None).await.as_deref(), Some("in parts"));
}
