//! Helpers for encrypted objects.

use std::ops::Range;

use bytes::Bytes;
use cairn_store::Store;
use cairn_store::api::{Author, ObjectContent, ObjectStore, StoreResult, Written};
use cairn_store::encryption::{DataKey, EncryptionMode, NewKey, WrappingKey, record_of};

use super::{Body, World, read};

impl World {
    pub async fn new_key(&self, mode: EncryptionMode) -> StoreResult<NewKey> {
        NewKey::generate(mode, WrappingKey::Managed(&*self.store)).await
    }

    pub async fn put_encrypted(&self, name: &str, mode: EncryptionMode, mut body: Body) -> StoreResult<Written> {
        let new_key = self.new_key(mode).await?;
        let mut request = self.put_request(name);
        new_key.attach(&mut request.metadata);
        self.store.put_object(Author::TEST, request, &mut new_key.encrypt(&mut body)?).await
    }

    pub async fn decrypt(&self, store: &Store, name: &str, range: Option<Range<u64>>) -> StoreResult<Bytes> {
        let opened = store.get_object(self.get_request(name)).await?;
        let key = DataKey::open(record_of(&opened.head.metadata)?.unwrap(), WrappingKey::Managed(store)).await?;
        let ObjectContent::Encrypted(content) = opened.content else { panic!("{name} is not encrypted") };
        read(content.decrypt(key)?, range.unwrap_or(0..opened.head.length)).await
    }

    pub async fn get_encrypted(&self, name: &str) -> StoreResult<Bytes> {
        self.decrypt(&self.store, name, None).await
    }
}
