//! Several gateways on one catalog, in simulated time.

use cairn_admin_api::{FailureCode, TracePage, TraceQuery, TraceTotalKind};
use cairn_catalog::{InMemoryCatalog, Limits};
use cairn_disk::Environment;
use cairn_store::requests::Exchange;
use cairn_types::{StoreFormat, TenantId};

use super::*;

struct Cluster {
    catalog: AdminCatalog,
    gateways: [Arc<Tracer>; 3],
}

impl Cluster {
    async fn start() -> Self {
        let environment = Environment::real();
        let catalog = Arc::new(InMemoryCatalog::in_memory(Limits::default(), environment.clock));
        catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let catalog = AdminCatalog::new(catalog);
        let gateways =
            ["a", "b", "c"].map(|name| Tracer::new(name.to_owned(), Some(catalog.clone()), environment.random.clone()));
        for gateway in gateways.clone() {
            cairn_jobs::spawn_bounded(async move {
                loop {
                    gateway.round().await.unwrap();
                    tokio::time::sleep(INTERVAL).await;
                }
            });
        }
        Self { catalog, gateways }
    }

    async fn read(&self, gateway: usize, filter: &TraceFilter, cursor: Option<&str>) -> TracePage {
        self.gateways[gateway].read(filter.clone(), cursor, false).await.unwrap()
    }

    fn serve(&self, gateway: usize, tenant: u64, key: &str) {
        let tenant = Some(TenantId(tenant));
        let key = Some(key.to_owned());
        let exchange = Some(Exchange::default());
        let bucket_name = Some("data".to_owned());
        self.gateways[gateway].record(&Arc::new(RequestRecord {
            tenant,
            bucket_name,
            key,
            exchange,
            ..RequestRecord::default()
        }));
    }

    async fn stored_batches(&self) -> usize {
        Relay::new(&self.catalog).batches("").await.unwrap().len()
    }
}

fn of_tenant(tenant: u64) -> TraceFilter {
    TraceFilter::new(TraceQuery::default(), Some(TenantId(tenant)), true).unwrap()
}

fn keys(page: &TracePage) -> impl Iterator<Item = String> {
    page.requests.iter().filter_map(|request| request.key.clone())
}

#[tokio::test(start_paused = true)]
async fn each_request_arrives_once_whichever_gateways_are_queried_and_whichever_responses_are_lost() {
    let cluster = Cluster::start().await;
    let filter = TraceFilter::default();
    let mut page = cluster.read(0, &filter, None).await;
    assert_eq!(page.gateways, ["a", "b", "c"]);
    let mut sent = Vec::new();
    let mut seen = Vec::new();
    for step in 0..60 {
        let serving = if step < 50 { 3 } else { 0 };
        for gateway in 0..serving {
            sent.push(format!("{step:02} {gateway}"));
            cluster.serve(gateway, 1, &format!("{step:02} {gateway}"));
        }
        let next = cluster.read(if step < 20 { step % 3 } else { step / 7 % 3 }, &filter, Some(&page.cursor)).await;
        assert_eq!((next.dropped, next.warnings.len()), (0, 0), "{next:?}");
        if step % 5 != 2 {
            seen.extend(keys(&next));
            page = next;
        }
    }
    seen.sort();
    assert_eq!(seen, sent);
}

/// K4.
#[tokio::test(start_paused = true)]
async fn a_cursor_does_not_lead_to_the_trace_of_another_tenant() {
    let cluster = Cluster::start().await;
    let cursor = cluster.read(0, &of_tenant(1), None).await.cursor;
    (0..3).for_each(|gateway| cluster.serve(gateway, 1, "private"));
    for _ in 0..4 {
        assert_eq!(keys(&cluster.read(0, &of_tenant(2), Some(&cursor)).await).count(), 0);
    }
    assert_eq!(keys(&cluster.read(0, &of_tenant(1), Some(&cursor)).await).count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_trace_without_a_reader_ends_and_leaves_nothing() {
    let cluster = Cluster::start().await;
    let filter = TraceFilter::default();
    let cursor = cluster.read(0, &filter, None).await.cursor;
    for _ in 0..100 {
        cluster.read(0, &filter, Some(&cursor)).await;
    }
    assert!((1..=2 * (feed::BATCHES_MAX + 1)).contains(&cluster.stored_batches().await));
    assert_eq!(cluster.read(0, &filter, Some(&cursor)).await.warnings.len(), 3, "each gateway has dropped batches");
    tokio::time::sleep(LEASE + 3 * INTERVAL).await;
    assert_eq!((cluster.stored_batches().await, Relay::new(&cluster.catalog).traces().await.unwrap().len()), (0, 0));
    assert!(cluster.gateways.iter().all(|gateway| !gateway.is_watched.load(Ordering::Relaxed)));
    assert!(cluster.read(0, &filter, Some(&cursor)).await.warnings[0].contains("interrupted"));
}

#[tokio::test(start_paused = true)]
async fn a_flood_is_counted_where_it_cannot_be_shown() {
    let cluster = Cluster::start().await;
    let filters =
        [false, true].map(|summary| TraceFilter::new(TraceQuery { summary, ..TraceQuery::default() }, None, false).unwrap());
    let cursors = [cluster.read(0, &filters[0], None).await.cursor, cluster.read(0, &filters[1], None).await.cursor];
    (0..6000).for_each(|number| cluster.serve(1, 1, &if number % 2 == 0 { "hot".to_owned() } else { number.to_string() }));
    tokio::time::sleep(INTERVAL).await;
    let page = cluster.read(0, &filters[0], Some(&cursors[0])).await;
    assert!(page.dropped > 0 && page.dropped + page.requests.len() as u64 == 6000, "{}", page.dropped);
    let totals = cluster.read(0, &filters[1], Some(&cursors[1])).await.totals;
    let first = |kind| totals.iter().find(|total| total.kind == kind).map(|total| (&*total.name, total.counts.requests));
    assert_eq!((first(TraceTotalKind::All), first(TraceTotalKind::Object)), (Some(("", 6000)), Some(("data/hot", 3000))));
}

#[tokio::test(start_paused = true)]
async fn tenants_cannot_use_up_the_traces_of_others() {
    let cluster = Cluster::start().await;
    let start = async |number: usize, filter| cluster.gateways[number % 3].read(filter, None, false).await.map(drop);
    let filters = (0..20).map(|number| of_tenant(number / 5)).chain([TraceFilter::default()]);
    let outcomes = futures::future::join_all(filters.enumerate().map(|(number, filter)| start(number, filter))).await;
    let started: Vec<usize> = outcomes.chunks(5).map(|five| five.iter().flatten().count()).collect();
    assert_eq!(started, [4, 4, 4, 0, 1]);
    assert!(outcomes.iter().filter_map(|outcome| outcome.as_ref().err()).all(|error| error.code == FailureCode::InUse));
}

/// Gateways of other releases read the same note.
#[test]
fn the_note_is_stable() {
    let text = concat!(
        r#"{"id":{"filter":{"tenant":1,"is_confined":true,"bucket":"b","prefix":"p","key":null,"access_key_id":null,"#,
        r#""operations":["GetObject"],"statuses":[{"start":400,"end":499}],"min_duration_ms":5,"has_headers":true,"#,
        r#""is_summary":false},"renewals":2}}"#
    );
    assert_eq!(serde_json::to_string(&serde_json::from_str::<relay::Traces>(text).unwrap()).unwrap(), text);
}

#[tokio::test(start_paused = true)]
async fn a_sample_has_the_rate_of_all_gateways_whenever_their_rounds_start() {
    let cluster = Cluster::start().await;
    let filter = TraceFilter::new(TraceQuery { summary: true, last: true, ..TraceQuery::default() }, None, false).unwrap();
    for delay_ms in [1, 300, 700, 990] {
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        let traffic = async {
            for _ in 0..400 {
                (0..3).for_each(|gateway| cluster.serve(gateway, 1, "key"));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let (page, ()) = tokio::join!(cluster.gateways[0].read(filter.clone(), None, true), traffic);
        let page = page.unwrap();
        let all = page.totals.iter().filter(|total| total.kind == TraceTotalKind::All);
        let requests: u64 = all.map(|total| total.counts.requests).sum();
        assert_eq!(page.sample_ms, Some(1500));
        assert!(requests.abs_diff(900) < 20, "{requests} requests after {delay_ms} ms");
        assert_eq!(cluster.stored_batches().await, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_gateway_without_others_takes_a_shorter_sample() {
    let gateway = Tracer::new("only".to_owned(), None, Environment::real().random);
    let filter = TraceFilter::new(TraceQuery { summary: true, last: true, ..TraceQuery::default() }, None, false).unwrap();
    assert_eq!(gateway.read(filter, None, true).await.unwrap().sample_ms, Some(500));
}
