//! The store format, and the check that keeps newer records out of an older store (U1).

use cairn_types::StoreFormat;
use cairn_types::records::{EntityRecord, KeyDetails, KeyOrigin, Kind, OfStore, Registered, StorageClassRecord, VersionChange};

use super::Command;
use super::reader::{StateReader, rows_with_prefix};
use super::tables::{BUCKETS, META_FORMAT, META_HISTORY_START};
use super::transaction::{Transaction, meta};
use crate::{BucketSetting, CatalogError, CatalogResult, ChangeVersion, ConfigureBucket, CopyVersion, PutVersion};

/// A store without the row has format 1.
pub(super) fn format(reader: &(impl StateReader + ?Sized)) -> CatalogResult<StoreFormat> {
    let stored = u32::try_from(meta(reader, META_FORMAT)?).unwrap_or(u32::MAX);
    Ok(StoreFormat(stored).max(StoreFormat::V1))
}

/// Never lowers the format. The caller has raised the backend's fence first (U2).
pub(super) fn raise(transaction: &mut Transaction<'_>, to: StoreFormat) -> CatalogResult<()> {
    let from = format(transaction)?;
    if from < to {
        transaction.set_meta(META_FORMAT, to.0.into());
    }
    // Older formats did not record gaps in a bucket's history, so the history of existing buckets starts now.
    if from < StoreFormat::V4
        && to >= StoreFormat::V4
        && rows_with_prefix(transaction, BUCKETS, &[]).next().transpose()?.is_some()
    {
        transaction.set_meta(META_HISTORY_START, transaction.now().wall.0);
    }
    Ok(())
}

/// Rejects a command that would write a kind that is newer than the store.
pub(super) fn check(transaction: &Transaction<'_>, command: &Command) -> CatalogResult<()> {
    match newest_kind(command) {
        Some(kind) if kind.since > format(transaction)? => Err(CatalogError::UpgradeRequired(kind)),
        _ => Ok(()),
    }
}

/// Of the kinds that a command writes, the one that needs the newest format; `None` if format 1 is enough.
pub(crate) fn newest_kind(command: &Command) -> Option<Kind> {
    let kind = match command {
        Command::PutVersion(PutVersion { attributes, .. }) | Command::CopyVersion(CopyVersion { attributes, .. }) => {
            attributes.metadata.attributes.newest_added_kind()
        }
        Command::ChangeEntity(_) => Some(EntityRecord::KIND),
        Command::CreateAccessKey(request) if request.details.origin != KeyOrigin::default() => Some(EntityRecord::KIND),
        Command::UpdateAccessKey(request) if request.is_by_owner => Some(EntityRecord::KIND),
        Command::CreateAccessKey(request) if !request.details.is_empty() => Some(KeyDetails::KIND),
        Command::UpdateAccessKey(request) => {
            let has_details = request.expires_wall.flatten().is_some() || request.last_used.is_some();
            has_details.then_some(KeyDetails::KIND)
        }
        Command::CreateBucket(request) => request.config.iter().map(|change| change.kind).max_by_key(|kind| kind.since),
        Command::CreateUpload(request) => request.attributes.metadata.attributes.newest_added_kind(),
        Command::ChangeVersion(ChangeVersion { change: VersionChange::Attribute(change), .. }) => {
            change.value.as_ref().map(|_| change.kind)
        }
        Command::ConfigureBucket(ConfigureBucket { setting, .. }) => {
            let written = setting.parts().iter().filter_map(|part| match part {
                BucketSetting::Config(change) => change.value.as_ref().map(|_| change.kind),
                _ => None,
            });
            written.max_by_key(|kind| kind.since)
        }
        Command::ChangeStoreSetting(request) => request.change.value.as_ref().map(|_| request.change.kind),
        Command::UpdateQueue(request) => super::changes::kind_of(request),
        Command::SaveNoteEntries(_) => Some(super::notes::ENTRIES),
        Command::AddTraffic(request) => Some(super::metering::kind_of_traffic(request)),
        Command::AddSizes(samples) => Some(super::metering::kind_of_sizes(samples)),
        Command::ExchangeDemand(_) => Some(super::metering::KIND),
        Command::ConvertBlob(_) => Some(<StorageClassRecord as Registered<OfStore>>::KIND),
        _ => None,
    };
    kind.filter(|kind| kind.since > StoreFormat::V1)
}
