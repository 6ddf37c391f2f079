//! The queues of changes: who made a change, and the changes that are set aside. Also the start of a bucket's history.

use std::sync::Arc;

use cairn_catalog::{
    BucketSetting, CatalogError, Change, Commits, ConfigureBucket, ListChanges, ListSetAside, Party, QueuePage, QueueUpdate,
    Submitter, UpdateQueue,
};
use cairn_types::records::{KindChange, NotificationRecord, NotificationRule, Requester, Versioning};
use cairn_types::{StoreFormat, WallTime};

use super::World;

/// A queue that gets every new object.
struct Queue<'a>(&'a World<'a>, u64);

impl<'a> Queue<'a> {
    async fn subscribe(world: &'a World<'a>) -> Self {
        world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
        let id = String::new();
        let arn = String::new();
        let remote = "hook".to_owned();
        let events = vec!["s3:ObjectCreated:*".to_owned()];
        let rules = vec![NotificationRule { id, element: 0, arn, remote, events, prefix: None, suffix: None }];
        let setting = BucketSetting::Config(KindChange::put(&NotificationRecord { rules }));
        world.catalog.commits().configure_bucket(ConfigureBucket { bucket: world.bucket, setting }).await.unwrap();
        let queues = world.catalog.queues(cairn_catalog::ListAfter { after: None, limit: 1 }).await.unwrap();
        Self(world, queues.entries[0].0)
    }

    async fn read(&self) -> QueuePage {
        self.0.catalog.changes(ListChanges { queue: self.1, after: 0, limit: 100 }).await.unwrap()
    }

    async fn update(&self, update: QueueUpdate) -> Result<(), CatalogError> {
        self.0
            .catalog
            .update_queue(UpdateQueue { bucket: self.0.bucket, queue: self.1, remove: Vec::new(), update: Some(update) })
            .await
    }

    /// The sequence numbers of the changes in the queue, of those among them that are held, and of those that are set aside.
    async fn sequences(&self) -> [Vec<u64>; 3] {
        let QueuePage { queue, changes, held } = self.read().await;
        let mut set_aside = Vec::new();
        let mut after = None;
        while let Some(entry) =
            self.0.catalog.set_aside(ListSetAside { queue: self.1, after, limit: 1 }).await.unwrap().entries.pop()
        {
            assert_eq!((entry.cause.as_str(), entry.is_first), ("400", set_aside.is_empty()));
            set_aside.push(entry.change.sequence);
            after = Some(entry.change.id());
        }
        assert_eq!(queue.unwrap().state.checks.set_aside, set_aside.len() as u64);
        [changes.iter().map(|change| change.sequence).collect(), held.into_iter().collect(), set_aside]
    }
}

/// U1: release 0.3.0 cannot read a change with a requester.
pub async fn name_their_requester(world: &World<'_>) {
    let queue = Queue::subscribe(world).await;
    let requester = Requester { request_id: "R".into(), host_id: "H".into(), address: Some("::1".into()), access_key_id: None };
    let submitter = Submitter::new(Party::Unverified, std::time::Duration::from_mins(1), Some(Arc::new(requester.clone())));
    let put = async |name| {
        let request = world.put_request(name, 1, cairn_catalog::NewContent::Inline("data".into()));
        Commits::new(&*world.catalog, Some(&submitter)).put_version(request).await.unwrap()
    };
    put("new").await;
    world.put("of a job", 1, "data").await;
    let found: Vec<_> = queue.read().await.changes.into_iter().map(|change| change.record.requester).collect();
    assert_eq!(found, [Some(requester), None]);
}

/// N7: no order of the worker's and an administrator's commits lets an event pass an earlier one of its key.
pub async fn wait_behind_a_rejected_one(world: &World<'_>) {
    let queue = Queue::subscribe(world).await;
    for name in ["bad", "bad/other", "bad", "bad"] {
        world.put(name, 1, "data").await;
    }
    let changes: [Change; 4] = queue.read().await.changes.try_into().unwrap();
    let [first, other, second, third] = changes.each_ref().map(|change| change.sequence);
    let reject = || QueueUpdate::Reject(Box::new(changes[0].clone()), "400".to_owned());
    for _ in 0..2 {
        queue.update(reject()).await.unwrap();
    }
    assert_eq!(queue.sequences().await, [vec![other, second, third], vec![second, third], vec![first]]);
    queue.update(QueueUpdate::Hold(changes[1..3].to_vec())).await.unwrap();
    assert_eq!(queue.sequences().await, [vec![other, third], vec![third], vec![first, second]]);

    queue.update(QueueUpdate::Release(vec![changes[0].id()])).await.unwrap();
    assert_eq!(queue.sequences().await, [vec![first, other, third], vec![third], vec![second]]);
    queue.update(QueueUpdate::Discard(vec![changes[2].id(), changes[2].id()])).await.unwrap();
    // The worker has read the queue before the administrator's commits.
    queue.update(QueueUpdate::Hold(changes[3..].to_vec())).await.unwrap();
    assert_eq!(queue.sequences().await, [vec![first, other, third], vec![], vec![]]);
    assert_eq!(queue.read().await.queue.unwrap().state.dropped, 1);
}

/// A rewind relies on this to warn.
pub async fn history_starts_after_the_last_lost_version(world: &World<'_>) {
    let start = async || world.catalog.completeness(world.bucket).await.unwrap().start.unwrap();
    let pass = async || world.subject.pass(std::time::Duration::from_secs(5)).await;
    world.set_versioning(Versioning::Enabled).await;
    pass().await;
    let old = world.put("key", 1, "data").await;
    // A store of an old format has not recorded its gaps.
    world.catalog.raise_format(StoreFormat::OLDEST).await.unwrap();
    assert!(start().await >= old.last_modified);

    world.set_versioning(Versioning::Suspended).await;
    assert_eq!(world.catalog.completeness(world.bucket).await.unwrap().start, None, "writes destroy versions unrecorded");
    pass().await;
    let unversioned = world.put("key", 2, "data").await;
    world.set_versioning(Versioning::Enabled).await;
    let enabled: WallTime = start().await;
    assert!(enabled >= unversioned.last_modified);
    pass().await;
    let version = world.put("key", 3, "data").await;
    world.delete("key", None).await.unwrap();
    assert_eq!(start().await, enabled, "a delete marker destroys nothing");
    world.delete("key", Some(version.version_id)).await.unwrap();
    assert!(start().await >= version.last_modified);
}
