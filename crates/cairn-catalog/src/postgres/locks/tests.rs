use std::time::Duration;

use bytes::Bytes;
use cairn_types::records::{BucketConfigChange, LifecycleProgress, LifecycleRecord, StorageClass, Versioning};
use cairn_types::{ETag, VersionId};

use super::*;
use crate::{
    BucketSetting, CopyPart, CopyVersion, ImportRows, PutPart, PutVersion, TakeLease, VersionAttributes, WriteCondition,
};

const SESSION: SessionId = SessionId(77);

/// The session of a command. The match is exhaustive, so a new command must be classified here.
fn session_of(command: &Command) -> Option<SessionId> {
    match command {
        Command::PutVersion(request) => Some(request.session),
        Command::CopyVersion(request) => Some(request.session),
        Command::PutPart(request) => Some(request.session),
        Command::CopyPart(request) => Some(request.session),
        Command::AddLocators(batch) => Some(batch.session),
        Command::MoveLocators(batch) => Some(batch.session),
        Command::HeartbeatSession(session) | Command::CloseSession(session) => Some(*session),
        Command::TakeLease(request) => Some(request.session),
        Command::ImportRows(request) => Some(request.session),
        Command::ConvertBlob(request) => Some(request.session),
        Command::ImportKey(request) => Some(request.session),
        Command::RestoreVersion(request) => Some(request.session),
        Command::RestoreKept(request) => Some(request.session),
        // Releases a lease, and commits nothing on behalf of the session.
        Command::ReleaseLease(_)
        | Command::ChangeVersion(_)
        | Command::DeleteVersion(_)
        | Command::DeleteVersions(_)
        | Command::CreateUpload(_)
        | Command::CompleteUpload(_)
        | Command::AbortUpload(_)
        | Command::ApplyLifecycle(_)
        | Command::StartKeeping(())
        | Command::ReleaseKept(_)
        | Command::ClearLocators(_)
        | Command::ConfirmDeletions(_)
        | Command::Reap(_)
        | Command::OpenSession(_)
        | Command::CloseSilentSessions(_)
        | Command::RetireIncarnation(_)
        | Command::AdvanceRebuild(_)
        | Command::CreateTenant(_)
        | Command::AdoptTenant(_)
        | Command::LimitTenant(_)
        | Command::ChangeStoreSetting(_)
        | Command::DeleteTenant(_)
        | Command::CreateAccount(_)
        | Command::DeleteAccount(_)
        | Command::ChangeEntity(_)
        | Command::CreateAccessKey(_)
        | Command::UpdateAccessKey(_)
        | Command::DeleteAccessKey(_)
        | Command::CreateBucket(_)
        | Command::DeleteBucket(_)
        | Command::TrashBucket(_)
        | Command::MarkBucketForPurge(_)
        | Command::RestoreBucket(_)
        | Command::SetVersioning(_)
        | Command::ConfigureBucket(_)
        | Command::RaiseFormat(_)
        | Command::ChangeHistory(_)
        | Command::SaveImport(_)
        | Command::ForgetImport(_)
        | Command::UpdateQueue(_)
        | Command::AddTraffic(_)
        | Command::AddSizes(_)
        | Command::PruneMeters(())
        | Command::ExchangeDemand(_)
        | Command::SaveNoteEntries(_)
        | Command::SaveNote(_) => None,
    }
}

/// P1: a closed session commits nothing, because its commits share a lock that closing takes exclusively.
#[test]
fn every_commit_of_a_session_locks_it() {
    let key = cairn_types::ObjectKey::try_from("a".to_owned()).expect("a key");
    let bucket = BucketId(1);
    let etag = ETag::of_bytes([1; 16]);
    let upload = UploadName { bucket, key: key.clone(), upload_id: UploadId([1; 16]) };
    let source = SourceVersion { bucket, key: key.clone(), version_id: VersionId::Null, sequence: 1 };
    let attributes = VersionAttributes {
        etag,
        checksum: None,
        metadata: cairn_types::ObjectMetadata::default(),
        tags: Vec::new(),
        storage_class: StorageClass::Standard,
        lock: None,
    };
    let content = NewContent::Inline(Bytes::new());
    let condition = WriteCondition::None;
    let session = SESSION;
    let commands = [
        Command::PutVersion(PutVersion {
            event: cairn_types::records::Event::Put,
            session,
            bucket,
            key: key.clone(),
            content: content.clone(),
            attributes: attributes.clone(),
            condition: condition.clone(),
        }),
        Command::CopyVersion(CopyVersion { session, source: source.clone(), bucket, key, attributes, condition }),
        Command::PutPart(PutPart { session, upload: upload.clone(), part_number: 1, content, etag, checksum: None }),
        Command::CopyPart(CopyPart { session, upload, part_number: 1, source, range: 0..1, etag, checksum: None }),
        Command::AddLocators(AddLocatorsBatch { session, additions: Vec::new(), index_keys: Vec::new() }),
        Command::MoveLocators(MoveLocatorsBatch { session, moves: Vec::new(), index_keys: Vec::new() }),
        Command::HeartbeatSession(session),
        Command::CloseSession(session),
        Command::TakeLease(TakeLease { name: "a".to_owned(), session, silent_for: Duration::ZERO }),
        Command::ImportRows(ImportRows { session, rows: Vec::new() }),
    ];
    for command in &commands {
        assert_eq!(session_of(command), Some(SESSION));
        let locks = Locks::of(command, 5);
        let shared = locks.is_shared.get(&number(Scope::Session, &SESSION.0.to_be_bytes(), 5)).copied();
        assert_eq!(shared, Some(!matches!(command, Command::CloseSession(_))), "{command:?}");
    }
}

/// E1: a lifecycle commit waits for every command that could change one of its decisions, and for another gateway's batch.
#[test]
fn lifecycle_commit_excludes_what_it_depends_on() {
    use cairn_types::lifecycle::{Action, Day};

    let bucket = BucketId(1);
    let key = cairn_types::ObjectKey::try_from("a".to_owned()).expect("a key");
    let upload = UploadName { bucket, key: key.clone(), upload_id: UploadId([1; 16]) };
    let targets = vec![
        LifecycleTarget::Version { key: key.clone(), sequence: 1, successor: None, action: Action::Expire },
        LifecycleTarget::Upload { key: key.clone(), id: upload.upload_id },
    ];
    let expected = LifecycleProgress { revision: 1, configured: cairn_types::CatalogTime(0), running: None, finished: None };
    let batch = |targets| {
        let scan = crate::LifecycleScan { targets, ..crate::LifecycleScan::default() };
        Command::ApplyLifecycle(crate::ApplyLifecycle { bucket, day: Day::REAL, expected: expected.clone(), once: None, scan })
    };
    let own = Locks::of(&batch(targets), 5).is_shared;
    let target = crate::DeleteTarget { key, version_id: None, condition: WriteCondition::None, bypasses_governance: false };
    let setting = BucketSetting::Config(BucketConfigChange::delete::<LifecycleRecord>());
    for other in [
        batch(Vec::new()),
        Command::ConfigureBucket(crate::ConfigureBucket { bucket, setting }),
        Command::SetVersioning(crate::SetVersioning { bucket, versioning: Versioning::Enabled }),
        Command::TrashBucket(crate::TrashBucket { bucket, period: Duration::ZERO }),
        Command::DeleteVersion(crate::DeleteVersion { bucket, target }),
        Command::AbortUpload(upload),
    ] {
        let conflicts = |(id, is_shared): (&i64, &bool)| own.get(id).is_some_and(|own| !(*own && *is_shared));
        assert!(Locks::of(&other, 5).is_shared.iter().any(conflicts), "{other:?}");
    }
}

/// A commit that has found no unknown configuration kind must not be overtaken by the change that adds one.
#[test]
fn only_an_unknown_configuration_kind_excludes_writers() {
    let mut change = BucketConfigChange::delete::<LifecycleRecord>();
    for (kind, is_shared) in [(change.kind.number, None), (255, Some(&false))] {
        change.kind.number = kind;
        let bucket = BucketId(1);
        let setting = BucketSetting::Config(change.clone());
        let locks = Locks::of(&Command::ConfigureBucket(crate::ConfigureBucket { bucket, setting }), 5);
        assert_eq!(locks.is_shared.get(&number(Scope::Bucket, &bucket.0.to_be_bytes(), 5)), is_shared);
    }
}
