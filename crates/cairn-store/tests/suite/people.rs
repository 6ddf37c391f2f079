//! A person's keys expire without a sign-on, and a deleted tenant's name is not reused by accident (K4).

use std::sync::Arc;
use std::time::Duration;

use cairn_disk::Clock;
use cairn_store::Databases;
use cairn_store::administration::AdministrationError;
use cairn_store::api::{Access, Author, KeyLookup, NewSession, ObjectStore as _, SettingCondition, StoreSettings as _};
use cairn_store::directory::{Actor, Directory, KeyRequest, NamedGrant, NamedScope, Reach, SignOn};
use cairn_store::entities::Refusal;
use cairn_store::metering::Metering;
use cairn_types::records::{PersonRecord, SignOnDeadlineRecord};
use cairn_types::{Now, StoreFormat, TenantId, WallTime};

use crate::common::World;

const ANN: &str = "ann~0123456789abcdef";
const DAY: Duration = Duration::from_hours(24);

/// The world's clock, set ahead.
struct Ahead(Arc<dyn Clock>, Duration);

impl Clock for Ahead {
    fn monotonic(&self) -> Duration {
        self.0.monotonic()
    }

    fn wall(&self) -> Duration {
        self.0.wall() + self.1
    }
}

/// A store in which Ann has signed on, and has made a key for herself, on day 0.
struct Staff {
    world: World,
    metering: Arc<Metering>,
    key: String,
}

impl Staff {
    async fn new() -> Self {
        let world = World::new().await;
        world.catalog.raise_format(StoreFormat::CURRENT).await.unwrap();
        let metering = Metering::start(&Databases::new(&world.store, []), world.clock.clone());
        let mut staff = Self { world, metering, key: String::new() };
        staff.sign_on(0, Some(Access::Write)).await;
        let grants = vec![NamedGrant { scope: NamedScope::Tenant, access: Access::Read }];
        let request = KeyRequest { account: Some(ANN.to_owned()), grants, ..KeyRequest::default() };
        let actor = Actor { name: ANN.to_owned(), person: Some(ANN.to_owned()), reach: Reach::OwnKeys };
        staff.key = staff.directory(0).create_key(Author::TEST, request, &actor).await.unwrap().key.access_key_id;
        staff
    }

    /// The directory of a gateway whose wall clock shows this day.
    fn directory(&self, day: u32) -> Arc<Directory> {
        let store = &self.world.store;
        let clock = Arc::new(Ahead(self.world.clock.clone(), DAY * day));
        Directory::new(&Databases::new(store, []), store.clone(), self.metering.clone(), clock)
    }

    fn wall(&self, day: u32) -> WallTime {
        WallTime::default().after(self.world.clock.wall() + DAY * day)
    }

    async fn sign_on(&self, day: u32, access: Option<Access>) {
        let roles = Vec::from_iter(access.map(|access| ("default".to_owned(), access)));
        let id_in = |_: &str| ANN.to_owned();
        let sign_on = SignOn { id_in: &id_in, is_store_administrator: false, roles: &roles, membership: roles.first() };
        self.directory(day).record_sign_on(Author::TEST, sign_on).await.unwrap();
    }

    async fn look_up(&self, day: u32) -> KeyLookup {
        self.world.store.credentials().key(&self.key, self.wall(day)).await.unwrap()
    }

    async fn works_on(&self, days: [u32; 2]) -> [bool; 2] {
        [self.look_up(days[0]).await.is_ok(), self.look_up(days[1]).await.is_ok()]
    }
}

fn record_name() -> String {
    PersonRecord::name(Some(TenantId::DEFAULT), ANN)
}

/// R3: the cache has the old deadline, because a sign-on does not raise the epoch.
#[tokio::test(start_paused = true)]
async fn a_key_works_for_90_days_after_each_sign_on_with_a_role() {
    let staff = Staff::new().await;
    assert_eq!(staff.works_on([89, 90]).await, [true, false]);
    assert!(staff.look_up(90).await.unwrap_err().unwrap().remedy.unwrap().contains("sign in"));
    assert!(staff.world.store.credentials().key("root", staff.wall(9000)).await.unwrap().is_ok());
    staff.sign_on(100, Some(Access::Write)).await;
    assert_eq!(staff.works_on([189, 190]).await, [true, false]);
    staff.sign_on(200, None).await;
    assert_eq!(staff.works_on([100, 200]).await, [false, false]);
}

/// A4.
#[tokio::test(start_paused = true)]
async fn temporary_credentials_end_with_the_key() {
    let staff = Staff::new().await;
    let credentials = staff.world.store.credentials();
    let request = NewSession {
        parent: staff.look_up(89).await.unwrap(),
        name: "job".to_owned(),
        policy: None,
        tags: Vec::new(),
        is_federated: false,
        lifetime: Duration::from_hours(36),
        now: staff.wall(89),
    };
    let issued = credentials.issue(request).await.unwrap();
    for (day, works) in [(89, true), (90, false)] {
        assert_eq!(credentials.resolve(&issued.access_key_id, &issued.token, staff.wall(day)).await.unwrap().is_ok(), works);
    }
}

/// T1.
#[tokio::test(start_paused = true)]
async fn a_wall_clock_that_is_set_back_does_not_keep_a_key_alive() {
    let staff = Staff::new().await;
    let catalog = staff.directory(0).now().await.unwrap().catalog.after(Duration::from_secs(10));
    let record = SignOnDeadlineRecord { deadline: Now { catalog, wall: staff.wall(90) } };
    staff.world.store.put_setting(Author::TEST, &record_name(), &record, SettingCondition::None).await.unwrap();
    assert!(staff.look_up(0).await.is_ok());
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(staff.look_up(0).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn the_first_start_after_an_upgrade_gives_90_days_and_a_restart_gives_none() {
    let staff = Staff::new().await;
    let store = &staff.world.store;
    // Release 0.7.0 writes neither record.
    for name in [&record_name(), SignOnDeadlineRecord::UPGRADE] {
        store.delete_setting::<SignOnDeadlineRecord>(Author::TEST, name, SettingCondition::None).await.unwrap();
    }
    for day in [500, 550] {
        store.start_sign_on_period(staff.wall(day)).await.unwrap();
        assert_eq!(staff.works_on([589, 590]).await, [true, false]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_warning_covers_the_last_14_days_of_keys_that_work() {
    let staff = Staff::new().await;
    let expiring =
        async |day| staff.directory(day).expiring_keys().await.unwrap().iter().map(|person| person.keys).sum::<usize>();
    assert_eq!([expiring(75).await, expiring(76).await, expiring(89).await, expiring(90).await], [0, 1, 1, 0]);
    staff.directory(0).ensure_revoked(Author::TEST, &staff.key).await.unwrap();
    assert_eq!(expiring(80).await, 0, "the session key causes no warning");
}

#[tokio::test(start_paused = true)]
async fn a_retired_name_needs_the_administrators_consent() {
    let staff = Staff::new().await;
    let directory = staff.directory(0);
    let record = cairn_types::records::RetiredNameRecord { tenant: TenantId(7) };
    staff.world.store.put_setting(Author::TEST, "acme", &record, SettingCondition::None).await.unwrap();
    let create = async || directory.create_tenant(Author::TEST, "acme", None).await;
    assert!(matches!(create().await, Err(AdministrationError::Refused(Refusal::InUse, _))));
    directory.create_tenant_reusing_name(Author::TEST, "acme", None).await.unwrap();
    assert!(matches!(create().await, Err(AdministrationError::Refused(Refusal::Exists, _))));
}
