//! The marks of an import are sentences in store format 5, and finalizing gives them fields (U3).

use std::sync::Arc;

use cairn_catalog::KeyImport;
use cairn_remote::Imports;
use cairn_store::api::{Author, BucketConfigChange, CreateBucket, ObjectOwnership, ObjectStore as _};
use cairn_testkit::sim_environment::{SimClock, SimRandom};
use cairn_testkit::test_store::{ACCOUNT, TestStore};
use cairn_types::records::{ImportPhase, ImportProgress, ImportRecord, ImportedKeyRecord};
use cairn_types::{ObjectKey, StoreFormat, TenantId};

#[tokio::test(start_paused = true)]
async fn finalizing_gives_the_marks_of_an_import_their_fields() {
    let store = TestStore::with_root(Arc::new(SimClock::new()), Arc::new(SimRandom::new(1)), StoreFormat::OLDEST).await.store;
    let phase = ImportPhase::Switched;
    let import = ImportRecord {
        remote: "old".to_owned(),
        source_bucket: "data".to_owned(),
        phase,
        switched: None,
        bytes_per_second: None,
        ignores_etags: false,
        reads_acls: false,
        hides_etags: false,
        documents: Vec::new(),
        notes: Vec::new(),
    };
    let request = CreateBucket {
        tenant: TenantId::DEFAULT,
        name: "data".parse().unwrap(),
        owner: ACCOUNT,
        tags: Vec::new(),
        config: vec![BucketConfigChange::put(&import)],
        object_ownership: ObjectOwnership::default(),
        lock: None,
    };
    let bucket = store.create_bucket(Author::TEST, request).await.unwrap().id;
    let stop = |progress: &mut ImportProgress| {
        progress.error = Some(("the source is much emptier: it lists 0 versions, and had 2".to_owned(), true));
        progress.is_emptied = Some(true);
    };
    store.change_import(bucket, stop).await.unwrap();
    let keys: [ObjectKey; 2] = ["accepted", "reported"].map(|key| key.parse().unwrap());
    for (key, text, is_accepted) in
        [(&keys[0], "an administrator accepted that it is gone", true), (&keys[1], "it is gone", false)]
    {
        let unreadable = Some(text.to_owned());
        let record =
            Some(ImportedKeyRecord { is_settled: true, unreadable, is_accepted: Some(is_accepted), ..Default::default() });
        let change =
            KeyImport { bucket, key: key.clone(), phase, revision: None, remove: Vec::new(), update: Vec::new(), record };
        store.import_key(Author::TEST, change, None).await.unwrap();
    }
    let fields = async || {
        let records = store.imported_keys(bucket, &keys).await.unwrap().records.into_iter().flatten();
        let accepted: Vec<_> = records.map(|record| record.is_accepted).collect();
        (store.import_progress(bucket).await.unwrap().is_emptied, accepted)
    };
    assert_eq!(fields().await, (None, vec![None, None]), "the previous release could not decode the records");

    store.raise_format(StoreFormat::CURRENT).await.unwrap();
    for _ in 0..2 {
        Imports::convert_sentences(&store).await.unwrap();
        assert_eq!(fields().await, (Some(true), vec![Some(true), None]));
    }
}
