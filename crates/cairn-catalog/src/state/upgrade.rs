//! The store format, and the check that keeps newer records out of an older store (U1).

use cairn_types::StoreFormat;
use cairn_types::records::{Kind, VersionChange};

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

/// Returns a field of format 6 as it is stored. The previous release cannot decode it, and reads a sentence instead (U3).
pub(super) fn typed_field<T>(transaction: &Transaction<'_>, field: Option<T>) -> CatalogResult<Option<T>> {
    Ok(if field.is_some() && format(transaction)? >= StoreFormat::V6 { field } else { None })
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

/// Of the kinds that a command writes, the one that needs the newest format; `None` if the oldest is enough.
pub(crate) fn newest_kind(command: &Command) -> Option<Kind> {
    let kind = match command {
        Command::PutVersion(PutVersion { attributes, .. }) | Command::CopyVersion(CopyVersion { attributes, .. }) => {
            attributes.metadata.attributes.newest_added_kind()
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
        _ => None,
    };
    kind.filter(|kind| kind.since > StoreFormat::OLDEST)
}
