//! `cairn serve`: builds the gateway in order, and stops it.
//!
//! The stages are [`configure`], [`listen`], [`open`], [`serve`] and [`stop`], and each returns what the later ones need. The
//! admin API, the health checks and the metrics respond from [`listen`] on, because opening the store can take any time.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use cairn_admin_server::network::Settings as AdminApi;
use cairn_admin_server::{Admin, AdminConfig, Endpoints, LinkIssuer, Listeners, Probes, PublicUrl, Services};
use cairn_catalog::Catalog;
use cairn_disk::Environment;
use cairn_engines::ServeError;
use cairn_jobs::{Runner, spawn_essential};
use cairn_maintenance::migration::{self, MigrationState};
use cairn_s3::observe::AccessLog;
use cairn_s3::sts::Issuer;
use cairn_s3::{Config, GatewayParts, Limits, ProxyPort, S3Service, Server};
use cairn_store::secrets::KeyRing;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{Layout, StorageClassRecord};
use cairn_types::{ZoneIndex, ZoneName};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::admin::{load_target, network};
use crate::banner::Banner;
use crate::cli::ServeOptions;
use crate::data_directory::{self, DataDirectory};
use crate::databases::{self, OwnParts};
use crate::encryption;
use crate::foundation::{Engines, Foundation};
use crate::listen::{bind, cannot_listen};
use crate::logging::{self, Log, LogFormat};
use crate::manifests::startup::Startup;
use crate::master_key::{self, KeyFile};
use crate::memory::Budget;
use crate::metrics::Metrics;
use crate::minio;
use crate::open_files;
use crate::placement::PlacementCheck;
use crate::root_key;
use crate::tls::{Certificates, Files, Purpose, Reloadable, Tls};

/// Serves until SIGINT or SIGTERM.
pub(crate) fn run(options: ServeOptions, manifests: Option<Startup>) -> Result<(), ServeError> {
    let budget = Budget::detect(options.memory);
    for warning in budget.warnings(&options) {
        tracing::warn!("{warning}. The gateway may run out of memory under load; see docs/operations/memory.md");
    }
    let runtime = budget.start_runtime();
    let runtime = runtime.map_err(|error| ServeError(format!("cannot start the async runtime: {error}")))?;
    runtime.block_on(run_stages(options, manifests))
}

async fn run_stages(options: ServeOptions, manifests: Option<Startup>) -> Result<(), ServeError> {
    let hangups = crate::tls::hangups();
    let (setup, Unopened { foundation, key_file, root }, admin_api) = configure(options).await?;
    let (control, ports) = listen(&setup, &foundation, admin_api, manifests.is_some()).await?;
    let engines = async {
        let file = master_key::unwrap_or_wait(key_file.as_ref(), &control.admin).await?;
        Box::pin(crate::backup::clustered::restore_if_empty(&setup.options, &file)).await?;
        Box::pin(foundation.open_to_serve(&setup.environment, file, &setup.data)).await
    };
    let engines = match engines.await {
        Ok(engines) => engines,
        Err(error) => {
            control.listeners.stop().await;
            return Err(error);
        }
    };
    let vault_check = Runner::default();
    let opened = match Box::pin(open(&setup, &engines, root, ports.s3_address, manifests.as_ref(), &vault_check)).await {
        Ok(opened) => opened,
        Err(error) => {
            control.listeners.stop().await;
            engines.close().await;
            return Err(error);
        }
    };
    if !setup.certificates.is_empty() {
        opened.services.first.store.jobs().start(crate::tls::reload_job(setup.certificates.clone(), hangups));
    }
    let clients = Box::pin(serve(&setup, &control, ports, opened, manifests)).await;
    stop(&setup.options, clients, control, &vault_check, engines).await;
    Ok(())
}

/// The checked configuration, and the locked data directory.
struct Setup {
    options: ServeOptions,
    environment: Environment,
    data: DataDirectory,
    zones: [(ZoneName, String); ZONE_COUNT],
    preference: [ZoneIndex; ZONE_COUNT],
    placement: Option<Arc<PlacementCheck>>,
    open_files_max: u64,
    oidc_issuers: Vec<Arc<Issuer>>,
    /// The certificates of the S3 endpoint and the console.
    tls: Option<Arc<Certificates>>,
    /// All certificates that the gateway reloads.
    certificates: Vec<Arc<dyn Reloadable>>,
}

/// What opening the store consumes.
struct Unopened {
    foundation: Foundation,
    key_file: Option<KeyFile>,
    root: root_key::Configuration,
}

/// Checks the options, locks the data directory and reads the files that the options name.
async fn configure(options: ServeOptions) -> Result<(Setup, Unopened, Option<AdminApi>), ServeError> {
    let environment = Environment::real();
    let open_files_max = open_files::raise();
    let oidc_issuers = options.oidc.issuers().map_err(ServeError)?;
    let key_file = master_key::configured(&options)?;
    data_directory::warn_of_ignored_variable(&options.data);
    minio::warn_of_variables(&options);
    minio::check_directories(&environment, &options).await?;
    let data = DataDirectory::open(&options.data, options.sources.name("data")).await?;
    let mut foundation = Foundation::of(&data.path, &options, Budget::of_process())?;
    let mut certificates = crate::tls::zones::follow(&mut foundation, &options.file_zones)?;
    let zones = foundation.zones();
    let preference = data_directory::preference(zones.each_ref().map(|(name, _)| name), options.own_zone.as_ref());
    let preference = preference.map_err(|error| ServeError(format!("{}: {error}", options.sources.name("own_zone"))))?;
    let tls = s3_certificates(&options)?;
    let (admin_api, admin_certificates) = network::settings(&options)?.unzip();
    certificates.extend(tls.iter().chain(&admin_certificates).map(|listener| listener.clone() as Arc<dyn Reloadable>));
    let root = root_key::Configuration::load(&data.path)?;
    let placement = match &foundation {
        Foundation::Clusters(settings) => Some(Arc::new(PlacementCheck::new(settings, &options))),
        Foundation::Directories(..) => None,
    };
    let setup =
        Setup { options, environment, data, zones, preference, placement, open_files_max, oidc_issuers, tls, certificates };
    Ok((setup, Unopened { foundation, key_file, root }, admin_api))
}

/// What responds to administrators and monitors, also while the store is not open.
struct Control {
    admin: Arc<Admin>,
    listeners: Listeners,
    metrics: Arc<Metrics>,
    metrics_address: Option<SocketAddr>,
    metrics_listener: Tasks,
}

/// The clients' ports. They are bound, so connections wait in the kernel's backlog.
struct Ports {
    s3: TcpListener,
    s3_address: SocketAddr,
    proxy: Option<ProxyPort>,
    console: Option<crate::console::Bound>,
}

/// Listeners that stop together.
#[derive(Default)]
struct Tasks {
    stop: watch::Sender<bool>,
    running: Vec<JoinHandle<()>>,
}

impl Tasks {
    async fn stop(self) {
        self.stop.send_replace(true);
        for running in self.running {
            let _ = running.await;
        }
    }
}

/// Binds every address, and starts the admin API, the health checks and the metrics.
async fn listen(
    setup: &Setup,
    foundation: &Foundation,
    admin_api: Option<AdminApi>,
    has_manifests: bool,
) -> Result<(Control, Ports), ServeError> {
    let options = &setup.options;
    let s3 = crate::listen::listen(options.listen, options.limits.backlog())
        .map_err(|error| cannot_listen(options.listen, options.sources.name("s3.listen"), &error))?;
    let proxy = proxy_port(options)?;
    let metrics_port = bind(options.monitoring.metrics_listen, options.sources.name("metrics.listen")).await?;
    let health = bind(options.monitoring.health_listen, options.sources.name("health.listen")).await?;
    let admin_port = bind(options.admin_api.listen, options.sources.name("admin_api.listen")).await?;
    let console = crate::console::bind(options, admin_api.as_ref()).await?;
    let certificates = setup.certificates.clone();
    let clock = setup.environment.clock.clone();
    let admin = Admin::new(AdminConfig {
        data: setup.data.path.clone(),
        zone_locations: setup.zones.to_vec(),
        masters: foundation.masters(),
        catalog_settings: foundation.catalog_settings(),
        oidc_issuers: setup.oidc_issuers.iter().map(|issuer| issuer.name().to_owned()).collect(),
        tokens: admin_api.as_ref().and_then(|api| api.tokens.clone()),
        has_manifests,
        is_test: options.test_backup,
        backup: options.backup.declared(),
        load_target,
        weak_points: crate::doctor::redundancy::weak_points(&setup.environment, foundation, setup.placement.clone()),
        log_check: logging::warning,
        certificate_check: Box::new(move || {
            let now = clock.wall().as_secs();
            certificates.iter().filter_map(|loaded| loaded.status().expiry_warning(now)).collect()
        }),
    });
    let metrics = Metrics::new(admin.clone(), setup.certificates.clone(), setup.placement.clone());
    let metrics_address = metrics_port.as_ref().and_then(|port| port.local_addr().ok());
    let mut metrics_listener = Tasks::default();
    let serving = metrics_port.map(|port| metrics.clone().run(port, metrics_listener.stop.subscribe()));
    metrics_listener.running.extend(serving.map(|serving| spawn_essential("metrics listener", serving)));
    let listeners = Listeners::start(&admin, health, admin_api.zip(admin_port)).map_err(ServeError)?;
    let ports = Ports { s3_address: s3.local_addr().unwrap_or(options.listen), s3, proxy, console };
    Ok((Control { admin, listeners, metrics, metrics_address, metrics_listener }, ports))
}

/// The open store, and what its start has to announce.
struct Opened {
    services: Services,
    root: root_key::Applied,
    lacks_key_backup: bool,
}

/// Starts the store and its services on open engines.
async fn open(
    setup: &Setup,
    engines: &Engines,
    root: root_key::Configuration,
    s3_address: SocketAddr,
    manifests: Option<&Startup>,
    vault_check: &Runner,
) -> Result<Opened, ServeError> {
    let Setup { options, environment, .. } = setup;
    check_migration_state(&*engines.catalog(), options.serve_migrated).await?;
    let keys = engines.keys().await?;
    let mut config = store_config(engines, setup.preference, options);
    config.zones.names = setup.zones.each_ref().map(|(name, _)| name.to_string());
    config.lifecycle.is_held = manifests.map_or_default(Startup::lifecycle_hold);
    let store = open_store(environment, engines, &keys, &config, options.encrypt_new_store).await?;
    let root = Box::pin(root.apply(environment, &store, &engines.catalog())).await?;
    if engines.catalog().is_shared() {
        // A restore may have found the catalog empty until now (S6).
        check_migration_state(&*engines.catalog(), options.serve_migrated).await?;
    }
    let own = OwnParts {
        endpoints: endpoints(options, s3_address, setup.tls.is_some()),
        root_key: root.key.as_ref().map(|key| key.credentials.clone()),
        vault: master_key::monitor::start(&options.vault, engines.backend().file_keys, vault_check, &store),
    };
    let services = databases::start(environment, engines, &store, &keys, &config, options, own);
    services.stores.follow().await;
    let lacks_key_backup = encryption::prepare(&store, engines).await?;
    services.history.register().await;
    cairn_store::undo::start(&services.stores, environment.clock.clone()).await;
    if let Err(error) = store.start_sign_on_period(environment.clock.wall_time()).await {
        tracing::warn!(%error, "cannot set the expiry of people's keys; the next sign-on or start sets it");
    }
    if options.deliver_changes && !options.test_backup {
        services.imports.remotes().start_delivery(&options.region);
    }
    engines.serve(&store);
    Ok(Opened { services, root, lacks_key_backup })
}

/// Serves S3 and the console until a signal arrives. Returns their listeners, which still run.
async fn serve(setup: &Setup, control: &Control, ports: Ports, opened: Opened, manifests: Option<Startup>) -> Tasks {
    let Control { admin, metrics, .. } = control;
    let Opened { services, root, lacks_key_backup } = opened;
    let service = s3_service(setup, admin, &services);
    let console_url = ports.console.as_ref().map(|bound| bound.url.clone());
    let console = ports.console.map(|bound| bound.assemble(admin, &service, metrics.sign_ons(), setup.tls.clone()));
    let links = console.as_ref().map(|(console, _)| Arc::downgrade(console) as Weak<dyn LinkIssuer>);
    admin.open(services, &service, links, gateway_name(ports.s3_address));
    metrics.serving(service.clone());
    let mut clients = Tasks::default();
    if let Some((console, port)) = console {
        clients.running.push(spawn_essential("console listener", console.run(port, clients.stop.subscribe())));
    }
    let banner = Banner {
        s3: ports.s3_address,
        proxy_protocol: ports.proxy.as_ref().and_then(|port| port.listener.local_addr().ok()),
        is_tls: setup.tls.is_some(),
        region: &setup.options.region,
        data: &setup.data.path,
        zones: &setup.zones,
        root: root.key.as_ref().filter(|_| root.works),
        console: console_url.as_deref(),
        health: control.listeners.health,
        admin_api: control.listeners.network,
        metrics: control.metrics_address,
    };
    let mut server = Server::new(service);
    if let Some(tls) = setup.tls.clone() {
        server = server.with_handshake(Arc::new(Tls(tls)));
    }
    if let Some(port) = ports.proxy {
        server = server.with_proxy_protocol(port);
    }
    // Install the signal handlers first: a supervisor may send SIGTERM as soon as it sees the banner.
    let stop_signal = wait_for_signal();
    if let Some(manifests) = manifests {
        manifests.create_missing(admin.clone(), &setup.data.path, clients.stop.subscribe()).await;
        admin.created_buckets();
    }
    clients.running.push(spawn_essential("S3 listener", server.run(ports.s3, clients.stop.subscribe())));
    let log_format = setup.options.monitoring.log_format;
    if lacks_key_backup {
        log_format.announce(encryption::BACKUP_WARNING);
    }
    root.report(admin, &setup.data.path, log_format).await;
    banner.print(log_format);
    stop_signal.await;
    clients
}

/// Stops each part after those that use it.
async fn stop(options: &ServeOptions, clients: Tasks, control: Control, vault_check: &Runner, engines: Engines) {
    let log_format = options.monitoring.log_format;
    control.admin.stopping();
    delay_shutdown(options.limits.shutdown_delay, log_format).await;
    log_format.announce("Stopping: finishing the requests in progress and refusing new ones.");
    clients.stop().await;
    control.metrics_listener.stop().await;
    control.listeners.stop().await;
    vault_check.abort();
    if let Ok(services) = control.admin.services() {
        services.stop(options.limits.limits(Budget::of_process()).shutdown_timeout).await;
    }
    engines.close().await;
    log_format.announce("Stopped. All acknowledged writes are durable.");
}

fn s3_service(setup: &Setup, admin: &Arc<Admin>, services: &Services) -> S3Service {
    let Setup { options, environment, .. } = setup;
    let config = Config {
        region: options.region.clone(),
        domains: options.domains.clone(),
        website_domains: options.website_domains.clone(),
        is_tls: setup.tls.is_some(),
        allows_sse_c_without_tls: options.allow_sse_c_without_tls,
        trusted_proxies: options.trusted_proxies.clone(),
        sees_only_proxies: sees_only_proxies(options),
        oidc_issuers: setup.oidc_issuers.clone(),
        default_object_ownership: services.default_object_ownership,
        views: services.first.store.config().views.clone(),
        limits: s3_limits(options, setup.open_files_max),
    };
    let sink = Box::new(|line: String| logging::write(Log::Access, line.into()));
    let parts = GatewayParts {
        metering: Some(services.metering.clone()),
        access_log: Some(AccessLog::new(options.monitoring.access_log(), sink)),
        health: Some(Probes::new(admin.clone())),
    };
    S3Service::new(services.objects.clone(), config, environment.clock.clone(), &*environment.random, parts)
}

/// Loads the certificates of the S3 endpoint, if it has any.
fn s3_certificates(options: &ServeOptions) -> Result<Option<Arc<Certificates>>, ServeError> {
    let (Some(certificate), Some(key)) = (&options.tls_cert, &options.tls_key) else { return Ok(None) };
    // The files are reloaded later, so their paths must not depend on the working directory.
    let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let files = Files { certificate: absolute(certificate), key: absolute(key), client_ca: None };
    let certificates = Certificates::load(Purpose::S3 { http2: options.limits.http2 }, files);
    let certificates = certificates.map_err(|message| ServeError(format!("the TLS file {message}")))?;
    Ok(Some(Arc::new(certificates)))
}

/// The limits of the S3 endpoint, with no more connections than the open file limit allows.
fn s3_limits(options: &ServeOptions, open_files_max: u64) -> Limits {
    let configured = options.limits.limits(Budget::of_process());
    Limits {
        object_bytes_max: options.max_object_size,
        counted_buckets_max: options.monitoring.metrics_buckets,
        connections_max: open_files::allowed_connections(open_files_max, configured.connections_max),
        ..configured
    }
}

/// Waits for `delay` or a second signal, while the gateway keeps serving. A load balancer sends new connections until its health
/// check fails, and that takes longer than an SDK would retry a refused connection.
async fn delay_shutdown(delay: Duration, log_format: LogFormat) {
    if delay.is_zero() {
        return;
    }
    let second_signal = wait_for_signal();
    log_format.announce("Stopping after the shutdown delay: /readyz fails, and requests are still accepted.");
    let _ = tokio::time::timeout(delay, second_signal).await;
}

/// Refuses to serve the source of a completed migration, or the target of an unfinished one.
async fn check_migration_state(catalog: &Catalog, is_forced: bool) -> Result<(), ServeError> {
    let unknown = |error| ServeError(format!("cannot read the migration state from the catalog: {error}"));
    let mut moved = migration::moved(catalog).await.map_err(unknown)?;
    while moved == MigrationState::Ending {
        tracing::warn!("a migration of this store is in its final step; waiting for the outcome");
        tokio::time::sleep(Duration::from_secs(5)).await;
        moved = migration::moved(catalog).await.map_err(unknown)?;
    }
    let refusal = match moved {
        MigrationState::Restoring => {
            "this store is the target of an unfinished restore of a backup. If no restore is running, empty the store, and \
             restore it again (docs/operations/backup-and-restore.md#restore)."
        }
        MigrationState::Migrated if !is_forced => {
            "this store was migrated to another store. Start Cairn with the target's configuration. The old data is \
             still here: `--serve-migrated` serves it, without anything that was written to the target since."
        }
        MigrationState::Filling if !is_forced => {
            "this store is the target of an unfinished migration. Run `cairn admin migrate status --data SOURCE`. If it reports \
             the migration as complete, all data is here: start once with `--serve-migrated`."
        }
        // P5: the source lacks what has changed in the target, such as a withdrawn lifecycle rule.
        MigrationState::Migrated => {
            let review = catalog.note_restored().await;
            review.map_err(|error| ServeError(format!("cannot record that the store awaits a review: {error}")))?;
            return migration::clear_migration_state(catalog).await.map_err(unknown);
        }
        // Even without `is_forced`, a migration that was cancelled in its final step may have left its marker behind.
        MigrationState::No | MigrationState::Ending | MigrationState::Filling => {
            return migration::clear_migration_state(catalog).await.map_err(unknown);
        }
    };
    Err(ServeError(refusal.to_owned()))
}

fn lifecycle_config(options: &ServeOptions) -> cairn_store::LifecycleConfig {
    let day = cairn_types::lifecycle::Day::new(options.lifecycle_day);
    if day != cairn_types::lifecycle::Day::REAL {
        tracing::warn!(
            "--lifecycle-day is {}: lifecycle rules delete data early in every bucket. Use it only on a test store",
            cairn_config::value::format_duration(options.lifecycle_day)
        );
    }
    let defaults = cairn_store::LifecycleConfig::with_day(day);
    cairn_store::LifecycleConfig { actions_per_second: options.lifecycle_actions_per_second, ..defaults }
}

/// The shortest interval between two purges of the trash.
const TRASH_PURGE_INTERVAL_MIN: Duration = Duration::from_secs(5);

/// The gateway's name in traces. On Kubernetes, the host name is the pod's.
fn gateway_name(address: SocketAddr) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_else(|_| address.ip().to_string());
    format!("{}:{}", host.trim(), address.port())
}

fn endpoints(options: &ServeOptions, address: SocketAddr, is_tls: bool) -> Endpoints {
    let url = options.public_url.clone().unwrap_or_else(|| PublicUrl::of_listener(address, is_tls, &options.domains));
    let domains = options.domains.clone();
    let website_domains = options.website_domains.clone();
    Endpoints { url, region: options.region.clone(), domains, website_domains, sees_only_proxies: sees_only_proxies(options) }
}

/// Whether clients come through a proxy that cannot pass on their addresses. A proxy is assumed for a clustered store, which
/// needs a load balancer, and for a gateway that has a public URL.
fn sees_only_proxies(options: &ServeOptions) -> bool {
    let has_proxy = options.postgresql.connection.is_some() || options.public_url.is_some();
    has_proxy && options.trusted_proxies.is_empty() && options.proxy_protocol_listen.is_none()
}

fn proxy_port(options: &ServeOptions) -> Result<Option<ProxyPort>, ServeError> {
    let Some(address) = options.proxy_protocol_listen else { return Ok(None) };
    let listener = crate::listen::listen(address, options.limits.backlog())
        .map_err(|error| cannot_listen(address, options.sources.name("s3.proxy_protocol_listen"), &error))?;
    Ok(Some(ProxyPort { listener, from: options.proxy_protocol_from.clone() }))
}

/// The configuration of each catalog database's store. Together they use the memory that a single one would.
fn store_config(engines: &Engines, preference: [ZoneIndex; ZONE_COUNT], options: &ServeOptions) -> StoreConfig {
    let mut config = engines.store_config(Budget::of_process());
    let databases = 1 + engines.additional().len();
    config.has_history = true;
    // Reads that wait for additional databases may take a quarter of the gateway's requests, and writes another quarter. The
    // additional databases divide each quarter equally.
    let requests_max = options.limits.limits(Budget::of_process()).requests_max;
    let additional_databases = engines.additional().len().max(1);
    config.waiting_requests_max = (requests_max / 4 / additional_databases).max(1);
    config.replicator.preference = preference;
    config.replicator.has_own_zone = options.own_zone.is_some();
    if let Some(bytes) = options.chunk_cache_size {
        config.replicator.chunk_cache_memory = usize::try_from(bytes).unwrap_or(usize::MAX);
    }
    config.deletion.deletes_per_second = options.garbage_deletes_per_second;
    config.compaction.moves_per_second = options.garbage_moves_per_second;
    config.scrub.bytes_per_second = options.scrub_rate;
    config.scrub.period = options.scrub_period;
    config.scrub.pause = options.scrub_pause();
    config.repair.bytes_per_second = options.repair_rate;
    config.quarantine.bytes_per_second = options.repair_rate;
    config.repair.is_adaptive = !options.sources.is_set("repair.rate");
    config.repair.memory_max /= databases;
    config.replicator.shared_clients = Some(Arc::default());
    config.conversion.bytes_per_second = options.conversion_rate;
    for class in &options.erasure_coded_classes {
        let record = StorageClassRecord { layout: Layout::ErasureCoded, accepts_shared_disks: options.accept_shared_disks };
        config.classes.defaults.set(*class, record);
    }
    config.lifecycle = lifecycle_config(options);
    config.undo.period = options.undo_period;
    config.trash.keep_for = options.trash_retention;
    config.trash.check_interval = options.trash_retention.clamp(TRASH_PURGE_INTERVAL_MIN, config.trash.check_interval);
    config.replicator.chunk_cache_memory /= databases;
    config.replicator.write_memory /= databases;
    config.replicator.read_memory /= databases;
    config.replicator.download_memory /= databases;
    if let Some(zone) = &options.own_zone {
        config.gateway = format!("gateway in {zone}");
    }
    config
}

#[allow(clippy::needless_pass_by_value, reason = "passed to `map_err`")]
fn format_error(error: cairn_store::api::StoreError) -> ServeError {
    ServeError(format!("cannot set the store format: {error}. Start Cairn again when the catalog is available."))
}

/// Starts the store on open engines.
async fn open_store(
    environment: &Environment,
    engines: &Engines,
    keys: &KeyRing,
    config: &StoreConfig,
    encrypts_new_store: bool,
) -> Result<Arc<Store>, ServeError> {
    let store = Store::start(StoreParts {
        catalog: engines.catalog(),
        zones: engines.zones(),
        random: environment.random.clone(),
        keys: keys.clone(),
        config: config.clone(),
    });
    store.finalize_if_new().await.map_err(format_error)?;
    encryption::select_master_key(&store).await?;
    if encrypts_new_store {
        encryption::enable_if_new(&store).await?;
    }
    Ok(store)
}

/// Completes on SIGINT or SIGTERM. The handlers are installed by this call; before it, either signal kills the process.
pub(crate) fn wait_for_signal() -> impl Future<Output = ()> + Send {
    let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()].map(|kind| signal(kind).ok());
    let received = async |signal: Option<Signal>| match signal {
        Some(mut signal) => drop(signal.recv().await),
        None => std::future::pending().await,
    };
    async move {
        tokio::select! {
            () = received(terminate) => {}
            () = received(interrupt) => {}
        }
    }
}
