//! Gives the records of imports the fields of store format 6 (U3).

use cairn_catalog::{ImportedKeys, KeyImport, ListImportedKeys};
use cairn_store::Store;
use cairn_store::api::{Author, StoreError, StoreResult, retry_on_conflict};
use cairn_types::records::{ImportPhase, ImportedKeyRecord};
use cairn_types::{BucketId, ObjectKey, sentences};

use super::Imports;

const PAGE: u32 = 1000;

impl Imports {
    /// Stores the marks of emptied sources and accepted losses in one database. It is safe to repeat after an error or a crash.
    pub async fn convert_sentences(store: &Store) -> StoreResult<()> {
        let mut after = None;
        loop {
            let page = store.imports(after, PAGE).await?;
            for (bucket, _) in &page.entries {
                match convert_import(store, *bucket).await {
                    Ok(()) | Err(StoreError::NoSuchBucket) => {}
                    Err(error) => return Err(error),
                }
            }
            let Some((last, _)) = page.next_after() else { return Ok(()) };
            after = Some(*last);
        }
    }
}

async fn convert_import(store: &Store, bucket: BucketId) -> StoreResult<()> {
    store.change_import(bucket, |found| found.is_emptied = found.error.is_some().then_some(sentences::is_emptied(found))).await?;
    let mut after = None;
    loop {
        let page = store.list_imported_keys(ListImportedKeys { bucket, only_reported: true, after, limit: PAGE }).await?;
        for (key, _) in page.entries.iter().filter(|(_, record)| record.is_accepted.is_none() && sentences::is_accepted(record)) {
            retry_on_conflict(|| convert_key(store, bucket, key)).await?;
        }
        let Some((last, _)) = page.next_after() else { return Ok(()) };
        after = Some(last.as_str().to_owned());
    }
}

/// Returns `None` if the import has changed the key or its phase meanwhile.
async fn convert_key(store: &Store, bucket: BucketId, key: &ObjectKey) -> StoreResult<Option<()>> {
    let ImportedKeys { phase, mut records } = store.imported_keys(bucket, std::slice::from_ref(key)).await?;
    // The records of an import that has ended are being deleted.
    let has_ended = matches!(phase, ImportPhase::Closed | ImportPhase::Cancelled);
    let Some(old) = records.pop().flatten().filter(|old| sentences::is_accepted(old) && !has_ended) else { return Ok(Some(())) };
    let revision = Some(old.revision);
    let record = Some(ImportedKeyRecord { is_accepted: Some(true), ..old });
    let change = KeyImport { bucket, key: key.clone(), phase, revision, remove: Vec::new(), update: Vec::new(), record };
    match store.import_key(Author::IMPORT, change, None).await {
        Err(StoreError::PreconditionFailed) => Ok(None),
        outcome => outcome.map(|_| Some(())),
    }
}
