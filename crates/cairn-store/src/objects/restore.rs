//! The store's part of a restore into a bucket that is in use: it stores the data as the backup has it, and commits it (S11).

use bytes::Bytes;
use cairn_catalog::{
    CreateUpload, ImportedContent, ImportedVersion, ListedPart, PutPart, RestoreVersion, SavedRow, VersionAttributes,
};
use cairn_types::records::{PartRecord, Salt, UploadAttributes, encrypted_length};
use cairn_types::{AccountId, WallTime};
use futures::stream::BoxStream;

use super::write::{StoredBody, with_encryption};
use crate::api::{Author, StoreResult, UploadName};
use crate::encryption::BodyEncryption;
use crate::error::store_error;
use crate::store::Store;

/// The verified data of a version or a part. Ciphertext stays encrypted.
pub struct SavedBody {
    /// The stored bytes.
    pub bytes: BoxStream<'static, StoreResult<Bytes>>,
    /// The length that clients see.
    pub length: u64,
    /// The salt of ciphertext.
    pub salt: Option<Salt>,
}

/// The data of a version in a backup.
pub enum SavedData {
    /// One body.
    Whole(SavedBody),
    /// The number, the record and the body of each part.
    Parts(Vec<(u32, PartRecord, SavedBody)>),
}

impl Store {
    /// Commits a version of a backup, or a delete marker if `object` is `None`. `owner` owns the bucket. Errors: those of
    /// [`cairn_catalog::Commits::restore_version`].
    pub async fn restore_version(
        &self,
        author: &Author,
        owner: AccountId,
        row: &SavedRow,
        last_modified: WallTime,
        object: Option<(SavedData, VersionAttributes)>,
    ) -> StoreResult<()> {
        let request = |session, object| RestoreVersion {
            session,
            row: row.clone(),
            version: ImportedVersion { id: row.id, last_modified, object },
        };
        let (attributes, parts) = match object {
            None => {
                let marker = self.core.commit(|catalog, session| author.commits(catalog).restore_version(request(session, None)));
                return marker.await.map_err(store_error);
            }
            Some((SavedData::Whole(body), attributes)) => {
                let (stored, encryption) = self.store_saved(body).await?;
                let committed = self.core.commit_body(author, stored, |catalog, session, content| {
                    let content = ImportedContent::Whole(with_encryption(content, encryption));
                    catalog.restore_version(request(session, Some((content, attributes.clone()))))
                });
                return committed.await.map_err(store_error);
            }
            Some((SavedData::Parts(parts), attributes)) => (attributes, parts),
        };
        let upload = CreateUpload {
            bucket: row.bucket,
            key: row.key.clone(),
            initiator: owner,
            nonce: self.core.random.next_u64().to_be_bytes(),
            attributes: UploadAttributes { metadata: attributes.metadata.clone(), ..UploadAttributes::default() },
        };
        let upload_id = self.core.change_by(author, |catalog| catalog.create_upload(upload.clone())).await?;
        let name = UploadName { bucket: row.bucket, key: row.key.clone(), upload_id };
        let restored = async {
            let object = Some((ImportedContent::Parts(upload_id, self.restore_parts(author, &name, parts).await?), attributes));
            let version =
                self.core.commit(|catalog, session| author.commits(catalog).restore_version(request(session, object.clone())));
            version.await.map_err(store_error)
        };
        let restored = restored.await;
        if restored.is_err() {
            let _ = self.core.change_by(author, |catalog| catalog.abort_upload(name.clone())).await;
        }
        restored
    }

    async fn store_saved(
        &self,
        SavedBody { bytes, length, salt }: SavedBody,
    ) -> StoreResult<(StoredBody, Option<BodyEncryption>)> {
        let stored = self.core.take_stream(bytes, if salt.is_some() { encrypted_length(length) } else { length }).await?;
        Ok((stored, salt.map(|salt| BodyEncryption { length, salt })))
    }

    async fn restore_parts(
        &self,
        author: &Author,
        upload: &UploadName,
        parts: Vec<(u32, PartRecord, SavedBody)>,
    ) -> StoreResult<Vec<ListedPart>> {
        let mut listed = Vec::new();
        for (part_number, PartRecord { etag, checksum, .. }, body) in parts {
            let (stored, encryption) = self.store_saved(body).await?;
            let part = self.core.commit_body(author, stored, |catalog, session, content| {
                let content = with_encryption(content, encryption);
                catalog.put_part(PutPart { session, upload: upload.clone(), part_number, content, etag, checksum })
            });
            listed.push(ListedPart { part_number, sequence: part.await.map_err(store_error)?.sequence });
        }
        Ok(listed)
    }
}
