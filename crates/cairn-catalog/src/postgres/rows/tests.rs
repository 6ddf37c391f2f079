use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;

use super::*;

/// P2: a COMMIT that overtook a statement would commit half a command. A future sends when it is first polled.
#[tokio::test]
async fn sends_in_order_and_drops_none() {
    let sent = Arc::new(Mutex::new(Vec::new()));
    let futures: Vec<BoxFuture<'_, Result<usize, usize>>> = (0..100_usize)
        .map(|number| {
            let sent = sent.clone();
            async move {
                sent.lock().push(number);
                // Responses arrive in any order, some immediately.
                for _ in 0..(number * 7) % 11 {
                    tokio::task::yield_now().await;
                }
                if number % 3 == 0 { Err(number) } else { Ok(number) }
            }
            .boxed()
        })
        .collect();
    let responses = in_order(futures).await;
    assert_eq!(*sent.lock(), (0..100).collect::<Vec<_>>());
    let expected = (0..100).map(|number| if number % 3 == 0 { Err(number) } else { Ok(number) });
    assert_eq!(responses, expected.collect::<Vec<_>>(), "one error does not cancel the others");
}

/// P2: if a statement cannot be sent, the earlier ones are not committed without it.
#[tokio::test]
async fn commits_nothing_after_a_statement_that_was_not_sent() {
    for fails_at_once in [false, true] {
        let is_committed = Arc::new(Mutex::new(false));
        let noted = is_committed.clone();
        let sent = async { Ok::<_, ()>(1) }.boxed();
        let refused = async move {
            if !fails_at_once {
                // Sent and rejected by the server. The COMMIT is already in flight, and the server turns it into a rollback.
                tokio::task::yield_now().await;
            }
            Err(())
        };
        let commit = async move {
            *noted.lock() = true;
            Ok(3)
        };
        let (responses, commit) = in_order_and_commit(vec![sent, refused.boxed()], commit.boxed()).await;
        assert_eq!(responses, [Ok(1), Err(())]);
        assert_eq!((*is_committed.lock(), commit), (!fails_at_once, (!fails_at_once).then_some(Ok(3))));
    }
}

#[test]
fn a_page_of_keys_takes_a_few_round_trips() {
    use cairn_types::records::{AccessKeyRecord, KeyDetails};
    use cairn_types::{AccountId, TenantId};

    use crate::state::{Query, run_query};
    use crate::{Limits, ListAccessKeys};

    let key = |number: u8| {
        let record = AccessKeyRecord {
            tenant: TenantId::DEFAULT,
            account: AccountId([number; 32]),
            sealed_secret: Bytes::new(),
            grants: Vec::new(),
            enabled: true,
            expires: None,
            description: String::new(),
            created: Now::default(),
            details: KeyDetails::default(),
        };
        (Bytes::from(format!("key-{number:03}")), record.encode())
    };
    let rows: BTreeMap<Bytes, Bytes> = (0..200).map(key).collect();
    let query = || Query::ListAccessKeys(ListAccessKeys { of: crate::KeysOf::Store, after: None, limit: 1000 });
    let mut cache = RowCache::default();
    let mut round_trips = 0;
    while run_query(&cache, &Limits::default(), CatalogTime(0), query()).is_err() {
        assert!(cache.is_missing());
        let (points, ranges) = cache.take_missing_of_query().unwrap();
        for (table, key) in points {
            cache.store(table, key.clone(), rows.get(&key).cloned());
        }
        for range in ranges {
            let found = rows.range(Bytes::from(range.from.clone())..).take(range.limit.try_into().unwrap());
            cache.store_range(range, found.map(|(key, value)| (key.clone(), value.clone())).collect());
        }
        round_trips += 1;
    }
    assert!(round_trips <= 5, "{round_trips}");
}
