//! The doctor's checks, in the order in which they run.

use std::io::ErrorKind;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cairn_admin_api::socket::Address;
use cairn_admin_api::{FailureCode, endpoints};
use cairn_admin_client::Client;
use cairn_catalog::embedded::log::replicated::ZoneLocation;
use cairn_disk::Environment;
use cairn_disk::zone_directory::{IDENTITY_FORMAT, Identity, Inspection};
use cairn_engines::embedded::space::DELETION_RESERVE_BYTES;
use cairn_types::ZoneName;
use cairn_types::ids::ZONE_COUNT;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

use super::file_system::Machine;
use super::finding::Finding;
use super::{certificate, clusters, disk, zone_files};
use crate::cli::ServeOptions;
use crate::data_directory::{self, last_store};
use crate::foundation::{DISK_BYTES_MIN, Foundation};
use crate::memory::Budget;
use crate::placement::PlacementCheck;
use crate::tls::{Certificates, Files, Purpose};

/// Below this much free space a zone refuses writes.
const FREE_BYTES_MIN: u64 = DELETION_RESERVE_BYTES;
/// Below this much free space a zone will soon be full.
const FREE_BYTES_LOW: u64 = 1 << 30;
/// A disk that takes longer to sync 4 KiB delays every write.
const SYNC_SLOW: Duration = Duration::from_millis(20);
/// How long the check of the placement waits for each server.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// File descriptors that a busy gateway may need for its connections and files.
const FILES_MIN: u64 = 16_384;
/// 2026-01-01. A clock that shows an earlier time is wrong.
const NOW_MIN_SECONDS: u64 = 1_767_225_600;
/// How far in the future a file's modification time may be.
const FUTURE_SECONDS_MAX: u64 = 300;

fn memory(budget: Budget, options: &ServeOptions) -> Finding {
    let warnings = budget.warnings(options);
    if warnings.is_empty() {
        return Finding::good("memory", format!("the memory budget is {budget}"));
    }
    let remedy = "Keep the budget between 256MiB and the available memory, and explicit sizes within half of it \
                  (docs/operations/memory.md).";
    Finding::warning("memory", warnings.join("; "), "The gateway may run out of memory under load.", remedy)
}

/// Runs all checks.
pub async fn all(options: &ServeOptions) -> Vec<Finding> {
    let environment = Environment::real();
    let mut findings = Vec::new();
    let data = std::path::absolute(&options.data).unwrap_or_else(|_| options.data.clone());
    // Set only for an embedded store whose three zones respond and whose gateway is not running.
    let mut stopped_zones = None;
    let budget = Budget::detect(options.memory);
    match Foundation::of(&data, options, budget) {
        Ok(Foundation::Clusters(settings)) => {
            findings.extend(super::hardware::sweep(&environment, &settings).await);
            findings.extend(clusters::all(&environment, &settings).await);
            findings.extend(super::redundancy::placement(&PlacementCheck::new(&settings, options).run(PLACEMENT_TIMEOUT).await));
            findings.extend(super::versions::of_host());
            findings.extend(super::tcp::windows());
            findings.push(clock(&environment, &[]));
        }
        Ok(Foundation::Directories(locations, _)) => {
            let inspections = locations.iter().map(|location| data_directory::inspect(&environment, location));
            let found: Vec<_> = locations.iter().zip(futures::future::join_all(inspections).await).collect();
            // Any other access to a hung disk would hang the doctor.
            let responding: Vec<ZoneLocation> =
                found.iter().filter(|(_, found)| !hangs(found)).map(|(location, _)| ZoneLocation::clone(location)).collect();
            findings.push(same_disk(&environment, &responding).await);
            match last_store::check(&environment, &data, &locations).await {
                Ok(()) => findings.extend(zones(&environment, found).await),
                Err(error) => findings.push(Finding::problem(
                    "zone",
                    error.0.replace('\n', " "),
                    "`cairn serve` does not start, so that clients do not get another store in the place of theirs.",
                    "Check the mounts. If the disks are lost, restore a backup (docs/operations/backup-and-restore.md).",
                )),
            }
            let machine = Machine::this();
            for location in &responding {
                findings.push(machine.durability(location));
                findings.push(space(&environment, location).await);
                findings.push(disk_speed(location));
            }
            findings.push(clock(&environment, &responding));
            // The doctor reads the catalogs and the master key's shares only if no gateway runs. A running one reports on them.
            let is_running = Address::of(&data).and_then(|address| UnixStream::connect(&address.path)).is_ok();
            if !is_running {
                findings.extend(super::redundancy::corrupt_catalogs(&environment, &responding).await);
                findings.extend(super::redundancy::corrupt_logs(&environment, &responding).await);
                stopped_zones = <[ZoneLocation; ZONE_COUNT]>::try_from(responding).ok();
            }
        }
        Err(error) => findings.push(invalid_zones(error.0)),
    }
    findings.push(memory(budget, options));
    findings.extend(super::master_key::keys(&environment, options, stopped_zones.as_ref()).await);
    findings.extend(identity_providers(options));
    findings.push(open_files());
    let now = environment.clock.wall().as_secs();
    for (check, files) in [
        ("certificate", (&options.tls_cert, &options.tls_key)),
        ("adminCertificate", (&options.admin_api.tls_cert, &options.admin_api.tls_key)),
    ] {
        if let (Some(chain), Some(key)) = files {
            findings.push(certificate_file(check, chain, key, now));
        }
    }
    findings.extend(service(&data, options).await);
    findings
}

/// The errors in the settings of workload identity and single sign-on.
fn identity_providers(options: &ServeOptions) -> Vec<Finding> {
    let means = "`cairn serve` does not start with this configuration.";
    let mut findings = Vec::new();
    if let Err(error) = options.oidc.issuers() {
        let remedy = "Fix the reported cause. docs/how-to/workload-identity.md describes the settings.";
        findings.push(Finding::problem("workload identity", error, means, remedy));
    }
    if let Err(error) = options.sso.load() {
        let remedy = "Fix the reported cause. docs/how-to/single-sign-on.md describes the settings.";
        findings.push(Finding::problem("single sign-on", error, means, remedy));
    }
    findings
}

pub(super) fn invalid_zones(found: String) -> Finding {
    Finding::problem(
        "zones",
        found,
        "`cairn serve` does not start with this configuration.",
        "Fix the reported cause. docs/reference/configuration.md lists all settings.",
    )
}

/// The path itself or its nearest existing ancestor.
pub(super) fn existing(path: &Path) -> PathBuf {
    path.ancestors().find(|path| path.is_dir()).unwrap_or(path).to_owned()
}

pub(super) async fn same_disk(environment: &Environment, locations: &[ZoneLocation]) -> Finding {
    let mut devices = Vec::new();
    for location in locations {
        if let Ok(metadata) = environment.disk.metadata(&existing(&location.path)).await {
            devices.push((metadata.device, location.name.to_string()));
        }
    }
    devices.sort();
    let shared: Vec<&str> = devices
        .iter()
        .filter(|(device, _)| devices.iter().filter(|(other, _)| other == device).count() > 1)
        .map(|(_, name)| name.as_str())
        .collect();
    if shared.is_empty() {
        let separate = || Finding::good("disks", "Each zone is on a separate file system.");
        return Machine::this().shared_device(locations).unwrap_or_else(separate);
    }
    Finding::warning(
        "disks",
        format!("The zones {} are on one file system.", shared.join(", ")),
        "A failure of that disk loses all of them. Copies on one disk protect only against corruption.",
        "For production data, put each zone on its own disk: pass --zone NAME=DIR three times.",
    )
}

fn hangs(inspection: &std::io::Result<Inspection>) -> bool {
    inspection.as_ref().is_err_and(|error| error.kind() == ErrorKind::TimedOut)
}

async fn zones(environment: &Environment, found: Vec<(&ZoneLocation, std::io::Result<Inspection>)>) -> Vec<Finding> {
    let mut findings = Vec::new();
    let has_identity = |inspection: &std::io::Result<Inspection>| matches!(inspection, Ok(Inspection::Identity(_)));
    let is_new = !found.iter().any(|(_, inspection)| has_identity(inspection));
    let unmounted = unmounted_zones(environment, &found).await;
    let zones_with_data =
        found.iter().filter(|(location, found)| has_identity(found) && !unmounted.contains(&&location.name)).count();
    let consequence = if zones_with_data < 2 {
        "`cairn serve` does not start, because it needs two zones with their data (L9). It changes nothing."
    } else {
        "Cairn does not use this zone and runs on the other two (L9)."
    };
    // The upgrade is finalized once two zones have the latest format, which forms the fence (U2). The third follows by itself.
    let fenced =
        found.iter().filter(|(_, found)| matches!(found, Ok(Inspection::Identity(own)) if own.format >= IDENTITY_FORMAT));
    let is_finalized = fenced.count() >= 2;
    let mut stores = Vec::new();
    for (location, inspection) in found {
        let name = &location.name;
        let path = location.path.display();
        if let Ok(Inspection::Identity(identity)) = &inspection {
            findings.extend(zone_files::check(location, identity));
        }
        findings.push(match inspection {
            Ok(_) if unmounted.contains(&name) => Finding::problem(
                "zone",
                format!("Zone {name} ({path}) was a mount point, and its file system is not mounted."),
                consequence,
                "Mount its disk. If the zone no longer has a separate disk, run `cairn admin zone adopt-directory ZONE`.",
            ),
            Ok(Inspection::Identity(identity)) => {
                if !stores.contains(&identity.store) {
                    stores.push(identity.store);
                }
                identity_finding(location, &identity, is_finalized)
            }
            Ok(Inspection::Empty { .. }) if is_new => {
                Finding::good("zone", format!("Zone {name} ({path}) is empty. The first start creates it."))
            }
            Ok(Inspection::Empty { .. } | Inspection::NoIdentity(_)) if zones_with_data < 2 => Finding::problem(
                "zone",
                format!("Zone {name} ({path}) has no zone data, and fewer than two zones have theirs."),
                consequence,
                "Mount its disk, or restore its directory from a backup. Do not empty any zone.",
            ),
            Ok(Inspection::Empty { .. }) => Finding::warning(
                "zone",
                format!("Zone {name} ({path}) is empty, but the other zones are not."),
                "Its disk is either not mounted or lost. Cairn rebuilds a lost zone from the other two.",
                "Mount its disk. If the disk is lost, leave the directory empty, start Cairn and watch `cairn admin zone status`.",
            ),
            Ok(Inspection::NoIdentity(reason)) => Finding::warning(
                "zone",
                format!("Zone {name} ({path}) has lost its data: {reason}."),
                "Cairn sets its files aside and rebuilds it from the other two zones (L7), unless it is another store's (L15).",
                "Check its disk. Do not change the other two zones.",
            ),
            Ok(Inspection::Foreign(reason)) => Finding::problem(
                "zone",
                format!("Cannot use the directory of zone {name} ({path}): {reason}."),
                "Cairn does not use this zone and runs on the other two (L9).",
                "Give the zone its own directory, or run the version of Cairn that wrote this one.",
            ),
            Err(error) => Finding::problem(
                "zone",
                format!("Cannot read zone {name} ({path}): {error}."),
                "This user lacks permission, or the disk is failing.",
                "Run the doctor as the user that runs `cairn serve`. Check the disk and the kernel log.",
            ),
        });
    }
    if stores.len() > 1 {
        findings.push(Finding::problem(
            "stores",
            format!("The zones belong to {} different stores.", stores.len()),
            "Directories of different stores are mixed up. Cairn does not use those in the minority.",
            "Configure the three directories of one store.",
        ));
    }
    findings
}

/// The zones that were mount points, and whose file systems are not mounted.
async fn unmounted_zones<'a>(
    environment: &Environment,
    found: &[(&'a ZoneLocation, std::io::Result<Inspection>)],
) -> Vec<&'a ZoneName> {
    let mut unmounted = Vec::new();
    for &(location, _) in found.iter().filter(|(_, inspection)| !hangs(inspection)) {
        if !found.iter().any(|(_, inspection)| was_mount_point(inspection, &location.name)) {
            continue;
        }
        // Of all errors, only a missing directory shows that the disk is not mounted.
        let is_mounted =
            environment.disk.is_mount_point(&location.path).await.unwrap_or_else(|error| error.kind() != ErrorKind::NotFound);
        if !is_mounted {
            unmounted.push(&location.name);
        }
    }
    unmounted
}

/// The finding for a zone whose directory has an identity file.
fn identity_finding(location: &ZoneLocation, identity: &Identity, is_finalized: bool) -> Finding {
    let name = &location.name;
    let path = location.path.display();
    if identity.zone != *name {
        Finding::problem(
            "zone",
            format!("{path} holds zone {}, not zone {name}.", identity.zone),
            "The directories are mixed up. Cairn never uses one zone's directory for another.",
            "Point each zone at its own directory again. Do not copy files between them.",
        )
    } else if identity.format < IDENTITY_FORMAT && !is_finalized {
        Finding::warning(
            "zone",
            format!("Zone {name} ({path}) has format {}. The latest format is {IDENTITY_FORMAT}.", identity.format),
            "The upgrade is not finalized. The store can still be rolled back, and an older gateway could bring back ended keys.",
            "Once you no longer need a rollback, run `cairn admin upgrade finalize-format` (docs/operations/upgrade.md).",
        )
    } else {
        let store = identity.store;
        let incarnation = identity.incarnation.0;
        let format = identity.format;
        Finding::good(
            "zone",
            format!("Zone {name} ({path}) belongs to store {store}, incarnation {incarnation}, format {format}."),
        )
    }
}

/// Whether this identity file records that the zone `name` was a mount point.
fn was_mount_point(inspection: &std::io::Result<Inspection>, name: &ZoneName) -> bool {
    let Ok(Inspection::Identity(identity)) = inspection else { return false };
    identity.zones.iter().zip(identity.mount_points).any(|(zone, was_mounted)| zone == name && was_mounted)
}

async fn space(environment: &Environment, location: &ZoneLocation) -> Finding {
    let name = &location.name;
    match environment.disk.free_bytes(&existing(&location.path)).await {
        Ok(free) => {
            let found = format!("Zone {name} has {} MiB free.", free >> 20);
            if free < FREE_BYTES_MIN {
                let means = "The zone refuses writes or cannot be created. With two such zones, all writes fail.";
                let found = format!("{found} A zone's disk needs at least {} MiB.", DISK_BYTES_MIN >> 20);
                Finding::problem("space", found, means, "Free some space, or move the zone to a larger disk.")
            } else if free < FREE_BYTES_LOW {
                Finding::warning("space", found, "The zone will soon be full and refuse writes.", "Free some space on its disk.")
            } else {
                Finding::good("space", found)
            }
        }
        Err(error) => Finding::problem(
            "space",
            format!("Cannot read the free space of zone {name}: {error}."),
            "The disk may be failing.",
            "Check the disk and the kernel log.",
        ),
    }
}

fn disk_speed(location: &ZoneLocation) -> Finding {
    let name = &location.name;
    let directory = existing(&location.path);
    match disk::measure(&directory) {
        Ok(latency) => {
            let median = latency.sync_median.as_micros();
            let longest = latency.sync_longest.as_micros();
            let found = format!(
                "Zone {name}: wrote, synced and read 4 KiB. The sync took {}.{:02} ms (median) and at most {} ms.",
                median / 1000,
                median % 1000 / 10,
                longest.div_ceil(1000)
            );
            if latency.sync_median > SYNC_SLOW {
                let means = "Every write waits until two zones have synced it.";
                Finding::warning("disk", found, means, "Use a faster disk, or find out what else keeps it busy.")
            } else {
                Finding::good("disk", found)
            }
        }
        // EOPNOTSUPP, EISDIR and EINVAL: the ways in which `open` rejects `O_TMPFILE`.
        Err(error) if matches!(error.raw_os_error(), Some(95 | 21 | 22)) => Finding::warning(
            "disk",
            format!("Cannot test the disk of zone {name} without leaving a file behind ({error})."),
            "Its file system does not support unnamed files (O_TMPFILE). That alone is harmless.",
            "Prefer ext4 or XFS, on which Cairn is tested.",
        ),
        Err(error) => Finding::problem(
            "disk",
            format!("Zone {name}: cannot write and read in {}: {error}.", directory.display()),
            "This user cannot use the zone.",
            "Run the doctor as the user that runs `cairn serve`. Check the disk and the kernel log.",
        ),
    }
}

fn clock(environment: &Environment, locations: &[ZoneLocation]) -> Finding {
    let now = environment.clock.wall().as_secs();
    let written = locations.iter().filter_map(|location| {
        let modified = std::fs::metadata(location.path.join("identity")).and_then(|metadata| metadata.modified()).ok()?;
        modified.duration_since(std::time::UNIX_EPOCH).ok().map(|since| since.as_secs())
    });
    let newest = written.max().unwrap_or(0);
    let shown = cairn_s3::text::date::iso8601_string(now.saturating_mul(1000));
    let is_behind_files = newest > now.saturating_add(FUTURE_SECONDS_MAX);
    if now < NOW_MIN_SECONDS || is_behind_files {
        let why = if is_behind_files { "but a zone has a file with a later modification time" } else { "which is in the past" };
        return Finding::problem(
            "clock",
            format!("The clock shows {shown}, {why}."),
            "Requests are refused if the client's clock differs from the server's by more than 15 minutes (RequestTimeTooSkewed).",
            "Set the clock and synchronise it with NTP.",
        );
    }
    Finding::good("clock", format!("The clock shows {shown}."))
}

fn open_files() -> Finding {
    // The gateway raises its soft limit to the hard limit.
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    match limit {
        Some(limit) if limit < FILES_MIN => Finding::warning(
            "openFiles",
            format!("The limit on open files is {limit}."),
            "A gateway with many connections runs out of file descriptors and stops accepting new ones.",
            "Raise the limit to 65536 with ulimit -n, or with LimitNOFILE= in the systemd unit.",
        ),
        Some(limit) => Finding::good("openFiles", format!("The limit on open files is {limit}.")),
        None => Finding::good("openFiles", "There is no limit on open files."),
    }
}

fn certificate_file(check: &'static str, chain: &Path, key: &Path, now: u64) -> Finding {
    let file = chain.display();
    let files = Files { certificate: chain.to_owned(), key: key.to_owned(), client_ca: None };
    if let Err(message) = Certificates::load(Purpose::S3 { http2: true }, files) {
        let means = "`cairn serve` does not start with these files.";
        return Finding::problem(
            check,
            format!("The TLS file {message}."),
            means,
            "Provide a certificate chain and its private key, both in PEM format.",
        );
    }
    let first = cairn_config::file::read_pem(chain).ok().and_then(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
    let Some(certificate::Validity { not_before: from, not_after: to }) = first.and_then(|first| certificate::validity(&first))
    else {
        let found = format!("Cannot read the validity period of the certificate in {file}.");
        return Finding::warning(check, found, "Clients may reject it.", "Inspect it with openssl x509 -text.");
    };
    let day = |seconds: u64| {
        let moment = cairn_s3::text::date::iso8601(seconds.saturating_mul(1000));
        String::from_utf8_lossy(moment.get(..10).unwrap_or_default()).into_owned()
    };
    let found = format!("{file} is valid from {} to {}.", day(from), day(to));
    let renew = "Renew it. A running gateway reloads the files automatically.";
    if now < from || now > to {
        Finding::problem(check, found, "It is not valid now, so clients refuse to connect.", renew)
    } else if certificate::needs_renewal(from, to, now) {
        Finding::warning(check, found, "It expires soon. After that, clients refuse to connect.", renew)
    } else {
        Finding::good(check, found)
    }
}

async fn root_keys(data: &Path) -> Vec<Finding> {
    let warnings = match Client::of_data(data).call(endpoints::GetRootKeys()).await {
        Ok(keys) => cairn_admin_client::root_key_warnings(&keys),
        Err(failure) => vec![format!("It is unknown whether an earlier root key still works: {}", failure.message)],
    };
    let means = "The root keys that work are not those of the configuration, and each has full access to the store.";
    let remedy =
        "Give the gateways and the clients the current key, and delete any earlier one (docs/how-to/keys-and-tenants.md).";
    warnings.into_iter().map(|found| Finding::warning("rootKey", found, means, remedy)).collect()
}

/// Whether a gateway could listen on its address, when none is running.
fn stopped_service(data: &Path, listen: std::net::SocketAddr) -> Finding {
    match std::net::TcpListener::bind(listen) {
        Ok(_) => Finding::good("service", format!("No gateway is running on {}, and {listen} is free.", data.display())),
        Err(error) => Finding::problem(
            "service",
            format!("No gateway is running on {}, and none can listen on {listen}: {error}.", data.display()),
            "`cairn serve` does not start with this configuration.",
            "Stop the process that listens there, or choose another address with --listen.",
        ),
    }
}

/// The state of a zone, as the running gateway reports it.
fn zone_state(zone: &cairn_admin_api::Zone) -> Finding {
    let is_online = zone.phase.is_online();
    if is_online && let Some(notices) = super::redundancy::notices(zone) {
        return notices;
    }
    let serves_chunks = zone.chunks.is_some() && zone.takes_writes && zone.takes_reads;
    if is_online && serves_chunks && zone.rebuild.is_none() {
        return Finding::good("zoneState", format!("Zone {} is online and accepts reads and writes.", zone.name));
    }
    Finding::warning(
        "zoneState",
        format!("Zone {} is not healthy.", zone.name),
        "New data is stored only in the other two zones.",
        "Run `cairn admin zone status`, which shows the next step for each zone.",
    )
}

/// Reports the status of the running gateway or, if none is running, whether one could start.
async fn service(data: &Path, options: &ServeOptions) -> Vec<Finding> {
    let status = match Client::of_data(data).call(endpoints::GetZones()).await {
        Ok(status) => status,
        Err(failure) if failure.code == FailureCode::Unavailable && !data.join("admin.sock").exists() => {
            return vec![stopped_service(data, options.listen)];
        }
        Err(failure) => {
            let means = "It is starting, is hung, or runs as another user.";
            let found = format!("The gateway does not report its status: {}", failure.message);
            return vec![Finding::problem(
                "service",
                found,
                means,
                "Check its log. Run the doctor as the user that runs `cairn serve`.",
            )];
        }
    };
    let mut findings = vec![match &status.reason {
        None => Finding::good("service", "The gateway is running and accepts writes."),
        Some(reason) => Finding::problem(
            "service",
            format!("The gateway refuses writes: {reason}."),
            "Uploads fail.",
            "Run `cairn admin zone status`, which shows the next step for each zone.",
        ),
    }];
    findings.extend(super::redundancy::additional_databases(&status));
    findings.extend(status.zones.iter().map(zone_state));
    findings.push(super::redundancy::data(&status));
    findings.extend(super::redundancy::quorums(&status));
    findings.extend(status.erasure_coding.as_ref().map(super::redundancy::erasure_coding));
    let refuses_writes = status.reason.is_some();
    if refuses_writes {
        return findings;
    }
    findings.extend(root_keys(data).await);
    // Errors are ignored, because an unavailable catalog is reported above.
    if let Ok(encryption) = Client::of_data(data).call(endpoints::GetEncryption()).await {
        findings.extend(super::master_key::findings(&encryption));
        if let Ok(catalog) = Client::of_data(data).call(endpoints::GetCatalog()).await {
            findings.extend(super::redundancy::catalog_backups(&catalog));
            findings.extend(super::redundancy::backup_risks(&catalog));
            findings.extend(super::redundancy::bucket_names(&catalog));
        }
    }
    findings
}
