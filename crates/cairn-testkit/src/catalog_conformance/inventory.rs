//! Batches of queries, and the lists that span tenants or accounts.

use cairn_catalog::state::{Query, QueryResult};
use cairn_catalog::{CreateAccessKey, CreateAccount, CreateTenant, KeysOf, ListAccessKeys, ListAfter, SearchTenants};
use cairn_types::records::Versioning;
use cairn_types::{AccountId, BucketId};

use super::World;
use super::directory::key_request;

/// A repeated query and a missing bucket do not affect the rest of a batch. A scan includes buckets without usage.
pub async fn batches_and_scans_agree_with_single_queries(world: &World<'_>) {
    let catalog = &world.catalog;
    let mut ids = vec![world.bucket];
    for name in ["second", "third", "fourth"] {
        ids.push(world.make_bucket(name, Versioning::Unversioned).await);
    }
    world.in_bucket(ids[1]).put("key", 1, "short").await;
    world.in_bucket(ids[3]).put("key", 2, "a longer text").await;
    let of_tenant = Query::BucketIds(world.tenant);
    let queries = vec![of_tenant.clone(), Query::Usage(BucketId(999_999)), Query::Usage(ids[1]), of_tenant];
    let results = catalog.batch(queries).await.unwrap();
    let [Some(QueryResult::BucketIds(listed)), None, Some(QueryResult::Usage(usage)), Some(_)] = results.as_slice() else {
        panic!("{results:?}");
    };
    assert_eq!(*listed, [ids[0], ids[3], ids[1], ids[2]]);
    assert_eq!(usage.object_bytes, 5);

    ids.sort();
    for limit in [1, 3, 4] {
        let mut after = None;
        for expected in ids.chunks(limit as usize) {
            let page = catalog.scan_buckets(ListAfter { after, limit }).await.unwrap();
            assert_eq!(page.entries.iter().map(|bucket| bucket.id).collect::<Vec<_>>(), expected);
            assert_eq!(page.is_truncated, expected.last() != ids.last());
            for bucket in page.entries {
                assert_eq!(catalog.usage(bucket.id).await, Ok(bucket.usage));
            }
            after = expected.last().copied();
        }
    }
}

/// A tenant's keys are merged from all its accounts, and from no other.
pub async fn searches_tenants_and_lists_their_keys(world: &World<'_>) {
    let catalog = &world.catalog;
    let mut tenants = Vec::new();
    for name in ["team-b", "other", "team-a"] {
        tenants.push(catalog.commits().create_tenant(CreateTenant { name: name.parse().unwrap(), uid: None }).await.unwrap().id);
    }
    for (after, expected) in [(None, "team-a"), (Some("team-a"), "team-b"), (Some("z"), "")] {
        let request = SearchTenants { prefix: "team".to_owned(), after: after.map(str::to_owned), limit: 1 };
        let page = catalog.search_tenants(request).await.unwrap().map(|tenant| tenant.record.name.to_string());
        assert_eq!((page.entries.concat().as_str(), page.is_truncated), (expected, after.is_none()));
    }

    for (number, (tenant, keys)) in (100..).zip([(0, "B E"), (0, ""), (1, "C"), (0, "A D")]) {
        let account = AccountId([number; 32]);
        catalog
            .commits()
            .create_account(CreateAccount { id: account, tenant: tenants[tenant], name: number.to_string() })
            .await
            .unwrap();
        for id in keys.split_whitespace() {
            catalog.commits().create_access_key(CreateAccessKey { account, ..key_request(world, id) }).await.unwrap();
        }
    }
    for (after, expected) in [(None, "ABD"), (Some("A"), "BDE"), (Some("E"), "")] {
        let request = ListAccessKeys { of: KeysOf::Tenant(tenants[0]), after: after.map(str::to_owned), limit: 3 };
        let page = catalog.list_access_keys(request).await.unwrap().map(|key| key.access_key_id);
        assert_eq!((page.entries.concat().as_str(), page.is_truncated), (expected, after.is_none()));
    }
    let page = catalog.scan_access_keys(ListAfter { after: Some("A".to_owned()), limit: 3 }).await.unwrap().map(|(id, _)| id);
    assert_eq!((page.entries.concat().as_str(), page.is_truncated), ("BCD", true));
}
