//! `cairn serve`: wires the components together, and starts and stops them in order.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cairn_admin_server::{Admin, Endpoints, Listeners, PublicUrl};
use cairn_catalog::Catalog;
use cairn_disk::Environment;
use cairn_engines::ServeError;
use cairn_jobs::spawn_essential;
use cairn_maintenance::migration::{self, MigrationState};
use cairn_s3::{Config, Limits, ProxyPort, S3Service, Server};
use cairn_store::secrets::KeyRing;
use cairn_store::{Store, StoreConfig, StoreParts};
use cairn_types::ZoneIndex;
use cairn_types::ids::ZONE_COUNT;
use cairn_types::records::{Layout, StorageClassRecord};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

use crate::admin::{load_target, network};
use crate::banner::Banner;
use crate::cli::ServeOptions;
use crate::data_directory::{self, DataDirectory};
use crate::databases;
use crate::encryption;
use crate::foundation::{Engines, Foundation};
use crate::listen::{bind, cannot_listen, listen};
use crate::logging::{self, Log, LogFormat};
use crate::manifests::startup::Startup;
use crate::master_key;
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
    runtime.block_on(serve(options, manifests))
}

async fn serve(options: ServeOptions, manifests: Option<Startup>) -> Result<(), ServeError> {
    let environment = Environment::real();
    let hangups = crate::tls::hangups();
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
    let listener = listen(options.listen, options.limits.backlog())
        .map_err(|error| cannot_listen(options.listen, options.sources.name("s3.listen"), &error))?;
    let proxy_port = proxy_port(&options)?;
    let endpoints = endpoints(&options, listener.local_addr().unwrap_or(options.listen), tls.is_some());
    let root = root_key::Configuration::load(&data.path)?;
    let admin = Admin::new(zones.clone(), load_target);
    if let Some(root) = &root.key {
        admin.set_root_key(root.credentials.clone());
    }
    admin.set_masters(foundation.masters());
    admin.set_catalog_settings(foundation.catalog_settings());
    let placement = match &foundation {
        Foundation::Clusters(settings) => Some(Arc::new(PlacementCheck::new(settings, &options))),
        Foundation::Directories(..) => None,
    };
    admin.set_weak_points(crate::doctor::redundancy::weak_points(&environment, &foundation, placement.clone()));
    admin.set_log_check(logging::warning);
    admin.set_oidc_issuers(oidc_issuers.iter().map(|issuer| issuer.name().to_owned()).collect());
    certificates.extend(tls.iter().chain(&admin_certificates).map(|listener| listener.clone() as Arc<dyn Reloadable>));
    let metrics = bind(options.monitoring.metrics_listen, options.sources.name("metrics.listen")).await?;
    let health = bind(options.monitoring.health_listen, options.sources.name("health.listen")).await?;
    let admin_listener = bind(options.admin_api.listen, options.sources.name("admin_api.listen")).await?;
    let console = crate::console::bind(&options).await?;
    let console = console.map(|bound| bound.with_credentials_of(admin_api.as_ref()));
    let telemetry = Telemetry::start(&admin, &certificates, metrics);
    let administration = Listeners::start(&admin, &data.path, health, admin_api.zip(admin_listener)).map_err(ServeError)?;
    let engines = async {
        let file = master_key::unwrap_or_wait(key_file.as_ref(), &admin).await?;
        Box::pin(foundation.open_to_serve(&environment, file, &data)).await
    };
    let engines = match engines.await {
        Ok(engines) => engines,
        Err(error) => {
            administration.stop().await;
            return Err(error);
        }
    };
    let migration_check = check_migration_state(&*engines.catalog(), options.serve_migrated).await;
    let opening = async {
        migration_check?;
        let keys = engines.keys().await?;
        let mut config = store_config(&engines, preference, &options);
        config.zones.names = zones.each_ref().map(|(name, _)| name.to_string());
        config.lifecycle.is_held = manifests.as_ref().map_or_default(Startup::lifecycle_hold);
        let store = open_store(&environment, &engines, &keys, &config, options.encrypt_new_store).await?;
        let root = Box::pin(root.apply(&environment, &store, &engines.catalog())).await?;
        let services = databases::start(&environment, &engines, &store, &keys, &config, &options, endpoints);
        services.stores.follow().await;
        let lacks_key_backup = encryption::prepare(&store, &engines).await?;
        services.history.register().await;
        if let Err(error) = store.start_sign_on_period(environment.clock.wall_time()).await {
            tracing::warn!(%error, "cannot set the expiry of people's keys; the next sign-on or start sets it");
        }
        if options.deliver_changes && !options.test_backup {
            services.imports.remotes().start_delivery(&options.region);
        }
        Ok((services, store, root, lacks_key_backup))
    };
    let (services, store, root, lacks_key_backup) = match opening.await {
        Ok(open) => open,
        Err(error) => {
            administration.stop().await;
            engines.close().await;
            return Err(error);
        }
    };
    // This start may have created the key.
    if let Some(root) = &root.key {
        admin.set_root_key(root.credentials.clone());
    }
    engines.serve(&store);
    let vault_check = master_key::monitor::start(&options.vault, engines.backend().file_keys, &admin, &store);
    admin.set_creating_buckets(manifests.is_some());
    let services = admin.opened(services);
    let limits = s3_limits(&options, open_files_max);
    let drain_max = limits.shutdown_timeout;
    let config = Config {
        region: options.region.clone(),
        domains: options.domains.clone(),
        website_domains: options.website_domains.clone(),
        is_tls: tls.is_some(),
        allows_sse_c_without_tls: options.allow_sse_c_without_tls,
        trusted_proxies: options.trusted_proxies.clone(),
        sees_only_proxies: sees_only_proxies(&options),
        oidc_issuers,
        default_object_ownership: services.default_object_ownership,
        views: store.config().views.clone(),
        limits,
    };
    let service = S3Service::new(services.objects.clone(), config, environment.clock.clone(), &*environment.random);
    let sink = Box::new(|line: String| logging::write(Log::Access, line.into()));
    service.set_access_log(cairn_s3::observe::AccessLog::new(options.monitoring.access_log(), sink));
    service.set_metering(services.metering.clone());
    admin.set_s3(&service);
    admin.start_tracing(gateway_name(listener.local_addr().unwrap_or(options.listen)));
    service.set_health(cairn_admin_server::Probes::new(admin.clone()));
    telemetry.metrics.serving(service.clone(), placement);
    let (stop, stopped) = watch::channel(false);
    let console = console.map(|bound| bound.start(&admin, &service, telemetry.metrics.sign_ons(), tls.clone(), stopped.clone()));
    let mut server = Server::new(service);
    let is_tls = tls.is_some();
    if let Some(tls) = tls {
        server = server.with_handshake(Arc::new(Tls(tls)));
    }
    let proxy_protocol = proxy_port.as_ref().and_then(|port| port.listener.local_addr().ok());
    if let Some(port) = proxy_port {
        server = server.with_proxy_protocol(port);
    }
    let address = listener.local_addr().unwrap_or(options.listen);
    if !certificates.is_empty() {
        store.jobs().start(crate::tls::reload_job(certificates, hangups));
    }
    // Install the signal handlers first: a supervisor may send SIGTERM as soon as it sees the banner.
    let stop_signal = wait_for_signal();
    if let Some(manifests) = manifests {
        manifests.create_missing(admin.clone(), &data.path, stopped.clone()).await;
        admin.set_creating_buckets(false);
    }
    let serving = spawn_essential("S3 listener", server.run(listener, stopped));
    let log_format = options.monitoring.log_format;
    let banner = Banner {
        s3: address,
        proxy_protocol,
        is_tls,
        region: &options.region,
        data: &data.path,
        zones: &zones,
        root: root.key.as_ref().filter(|_| root.works),
        console: console.as_ref().map(|(url, _)| url.as_str()),
        health: administration.health,
        admin_api: administration.network,
        metrics: telemetry.address,
    };
    if lacks_key_backup {
        log_format.announce(encryption::BACKUP_WARNING);
    }
    root.report(&admin, &data.path, log_format).await;
    banner.print(log_format);
    stop_signal.await;
    admin.stopping();
    delay_shutdown(options.limits.shutdown_delay, log_format).await;
    log_format.announce("Stopping: finishing the requests in progress and refusing new ones.");
    stop.send_replace(true);
    let _ = serving.await;
    if let Some((_, running)) = console {
        let _ = running.await;
    }
    telemetry.stop().await;
    administration.stop().await;
    vault_check.abort();
    services.stop(drain_max).await;
    engines.close().await;
    log_format.announce("Stopped. All acknowledged writes are durable.");
    Ok(())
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
            "this store is the target of an unfinished restore of a backup. Empty its directories, and restore it again."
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
    let listener = listen(address, options.limits.backlog())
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

/// The metrics and their listener.
struct Telemetry {
    metrics: Arc<Metrics>,
    address: Option<SocketAddr>,
    stop: watch::Sender<bool>,
    running: Option<tokio::task::JoinHandle<()>>,
}

impl Telemetry {
    fn start(admin: &Arc<Admin>, certificates: &[Arc<dyn Reloadable>], listener: Option<TcpListener>) -> Self {
        let stop = watch::Sender::new(false);
        let metrics = Metrics::new(admin.clone(), certificates.to_vec());
        let address = listener.as_ref().and_then(|listener| listener.local_addr().ok());
        let running =
            listener.map(|listener| spawn_essential("metrics listener", metrics.clone().run(listener, stop.subscribe())));
        Self { metrics, address, stop, running }
    }

    async fn stop(self) {
        self.stop.send_replace(true);
        if let Some(running) = self.running {
            let _ = running.await;
        }
    }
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
