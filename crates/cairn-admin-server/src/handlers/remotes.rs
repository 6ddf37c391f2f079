//! Remotes. `cairn-remote` checks and stores them.

use cairn_admin_api::{
    AddedRemote, FailureCode, KafkaTopic, List, NewRemote, Remote, RemoteChange, RemoteGrant, RemovedRemote, Secret, endpoints,
};
use cairn_remote::{Added, Definition, StoredRemote, VIRTUAL_HOST, s3_url};
use cairn_store::api::{Author, retry_on_conflict};
use cairn_store::directory::{TenantNames, find_tenant};
use cairn_types::records::{self, RemoteRecord, RemoteService};
use cairn_types::{BucketName, TenantId};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::routes::Routes;
use crate::views::next_position;

const DEFAULT_REGION: &str = "us-east-1";
const BACKLOG_DEFAULT: u64 = 1_000_000;
const BACKLOG_RANGE: std::ops::RangeInclusive<u64> = 100..=100_000_000;
const EVENTS_PER_REQUEST_MAX: u32 = 500;
const GRANTS_MAX: usize = 1000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListRemotes(query)| {
            let services = context.services()?;
            let page = services.imports.remotes().list(query.after, query.limit.0).await?;
            let next = next_position(&page, |(name, _)| name.clone());
            let mut items = Vec::new();
            for (name, record) in page.entries {
                items.push(view(services, name, record).await?);
            }
            Ok(List::new(items, next))
        })
        .on(async |context, endpoints::AddRemote(body)| {
            let services = context.services()?;
            retry_on_conflict(|| Box::pin(add(&context.author, services, body.clone()))).await
        })
        .on(async |context, endpoints::RemoveRemote(name)| {
            Ok(RemovedRemote { discarded: context.services()?.imports.remove_remote(&context.author, &name).await? })
        })
        .on(async |context, endpoints::ChangeRemote(name, body)| {
            let services = context.services()?;
            retry_on_conflict(|| Box::pin(change(&context.author, services, name.clone(), body.clone()))).await
        })
}

/// Adds or replaces a remote. Returns `None` if the stored remote changed in the meantime, so that the caller retries.
async fn add(author: &Author, services: &Services, request: NewRemote) -> ApiResult<Option<AddedRemote>> {
    let NewRemote {
        name,
        s3,
        region,
        virtual_hosted,
        credentials,
        webhook,
        events_per_request,
        kafka,
        secret,
        ca,
        mut allow,
        backlog_limit,
        omit_tags,
        replace,
        if_missing,
    } = request;
    let remotes = services.imports.remotes();
    let secret = secret.map(|secret| secret.0.trim().to_owned());
    let stored = remotes.current(&name).await?;
    let mut generated = None;
    let (service, secret) = match (s3, webhook, kafka, credentials) {
        (Some(url), None, None, Some(credentials)) if secret.is_none() && events_per_request.is_none() => {
            let service = RemoteService::S3 {
                url: s3_url(&url, virtual_hosted || url.contains(VIRTUAL_HOST)),
                region: region.map_or_else(|| DEFAULT_REGION.to_owned(), |region| region.trim().to_owned()),
                access_key_id: credentials.access_key_id.trim().to_owned(),
            };
            (service, credentials.secret_access_key.0.trim().to_owned())
        }
        (None, Some(url), None, None) if region.is_none() => {
            let events_per_request = check_batch(events_per_request.unwrap_or(1))?;
            let secret = if secret.is_some() { secret } else { stored_signing_secret(services, &name, stored.as_ref()).await? };
            let secret = if let Some(secret) = secret {
                secret
            } else {
                let new_secret = cairn_remote::new_secret(&*services.random);
                generated = Some(Secret(new_secret.clone()));
                new_secret
            };
            (RemoteService::Webhook { url: url.trim().to_owned(), events_per_request }, secret)
        }
        (None, None, Some(kafka), None) if region.is_none() && events_per_request.is_none() => {
            (kafka_service(kafka, secret.as_deref(), ca.as_deref())?, secret.unwrap_or_default())
        }
        _ => {
            return Err(ApiError::invalid(
                "a remote is an S3 service with credentials, a webhook or a Kafka topic, with only the options of its kind",
            ));
        }
    };
    let backlog_max = check_backlog(backlog_limit.unwrap_or(BACKLOG_DEFAULT))?;
    let is_s3 = matches!(service, RemoteService::S3 { .. });
    if omit_tags && !is_s3 {
        return Err(ApiError::invalid("only an S3 remote can omit tags"));
    }
    // A grant that names no tenant means the default tenant. Drop such grants if the remote belongs to other tenants, so that the
    // default tenant does not gain access to it.
    if stored.as_ref().is_some_and(|old| belongs_to_other_tenants(&old.record, is_s3)) {
        allow.retain(|grant| grant.tenant.is_some());
    }
    let grants = grants(services, allow, is_s3).await?;
    let definition = Definition { service, ca, secret, grants, backlog_max, omits_tags: omit_tags };
    if if_missing && let Some(stored) = &stored {
        return Err(existing(&name, &remotes.definition(&name, stored).await?, &definition, events_per_request));
    }
    let Some(added) = remotes.put(author, &name, stored, definition, replace, true).await? else { return Ok(None) };
    Ok(Some(AddedRemote { secret: generated, ..added_view(services, name, added).await? }))
}

/// The secret of the remote that a request replaces, if that is a webhook.
async fn stored_signing_secret(services: &Services, name: &str, stored: Option<&StoredRemote>) -> ApiResult<Option<String>> {
    match stored {
        Some(old) if matches!(old.record.service, RemoteService::Webhook { .. }) => {
            Ok(Some(services.imports.remotes().definition(name, old).await?.secret))
        }
        _ => Ok(None),
    }
}

fn kafka_service(kafka: KafkaTopic, password: Option<&str>, ca: Option<&str>) -> ApiResult<RemoteService> {
    let KafkaTopic { brokers, topic, tls, sasl, username } = kafka;
    if sasl.is_some() != username.is_some() || sasl.is_some() != password.is_some() {
        return Err(ApiError::invalid("SASL needs a mechanism, a user and a password: --sasl, --username and --secret-file"));
    }
    let sasl = sasl.map(|name| name.trim().to_ascii_uppercase().replace('_', "-")).zip(username);
    Ok(RemoteService::Kafka { brokers: broker_list(&brokers), topic, uses_tls: tls || ca.is_some(), sasl })
}

/// Whether a stored remote is reserved for tenants other than the default one. An S3 remote without grants belongs to no tenant.
fn belongs_to_other_tenants(old: &RemoteRecord, is_s3: bool) -> bool {
    let is_unowned = is_s3 && old.grants.is_empty();
    let allows_default_tenant = old.grants.iter().any(|grant| grant.tenant.is_none_or(|tenant| tenant == TenantId::DEFAULT));
    !is_unowned && !allows_default_tenant
}

/// The error for an `if_missing` request whose remote exists: `Exists` if the remote is as requested, and otherwise `InUse`. It
/// compares only the settings that decide where the changes go. A client can compare the grants and the limits itself.
fn existing(name: &str, old: &Definition, new: &Definition, batch: Option<u32>) -> ApiError {
    let has_same_service = match (&old.service, &new.service) {
        (RemoteService::Webhook { url, .. }, RemoteService::Webhook { url: wanted, .. }) if batch.is_none() => url == wanted,
        (stored, wanted) => stored == wanted,
    };
    let difference = if !has_same_service {
        "other connection settings"
    } else if old.secret != new.secret {
        "another secret"
    } else if old.ca != new.ca {
        "other CA certificates"
    } else {
        return ApiError::new(FailureCode::Exists, format!("the remote {name} already exists. Nothing was changed."));
    };
    let message =
        format!("the remote {name} exists, but has {difference}. Nothing was changed. See `cairn admin remote set --help`.");
    ApiError::new(FailureCode::InUse, message)
}

async fn change(author: &Author, services: &Services, name: String, mut request: RemoteChange) -> ApiResult<Option<AddedRemote>> {
    if request == RemoteChange::default() {
        return Err(ApiError::invalid("name something to change; see `cairn admin remote set --help`"));
    }
    let remotes = services.imports.remotes();
    let missing = || ApiError::not_found(format!("there is no remote {name:?}; see `cairn admin remote list`"));
    let stored = remotes.current(&name).await?.ok_or_else(missing)?;
    let old = remotes.definition(&name, &stored).await?;
    let mut new = old.clone();
    change_connection(&mut new, &mut request)?;
    new.backlog_max = check_backlog(request.backlog_limit.take().unwrap_or(new.backlog_max))?;
    let is_s3 = matches!(new.service, RemoteService::S3 { .. });
    let removed = grants_to_remove(services, std::mem::take(&mut request.disallow), is_s3).await?;
    let added = grants(services, std::mem::take(&mut request.allow), is_s3).await?;
    // Each option that applies has been taken out of the request.
    if request != RemoteChange::default() {
        return Err(ApiError::invalid(format!(
            "an option does not apply to the kind of the remote {name}. Nothing was changed."
        )));
    }
    if removed.iter().any(|grant| !new.grants.contains(grant)) {
        return Err(ApiError::not_found("the remote has no such grant; see `cairn admin remote list`. Nothing was changed."));
    }
    new.grants.retain(|grant| !removed.contains(grant) && !added.contains(grant));
    new.grants.extend(added);
    if new.grants.len() > GRANTS_MAX {
        return Err(too_many_grants());
    }
    // A change of only the grants or the limit also works while the remote is down.
    let connects = old.service != new.service || old.ca != new.ca || old.secret != new.secret;
    let Some(added) = remotes.put(author, &name, Some(stored), new, true, connects).await? else { return Ok(None) };
    added_view(services, name, added).await.map(Some)
}

/// Applies the options for the service, the secret and the CA that fit this kind of remote, and takes them out of the request.
fn change_connection(new: &mut Definition, request: &mut RemoteChange) -> ApiResult<()> {
    let trimmed = |text: String| text.trim().to_owned();
    let mut secret = None;
    match &mut new.service {
        RemoteService::S3 { url, region, access_key_id } => {
            let is_virtual = request.virtual_hosted.take().unwrap_or(url.contains(VIRTUAL_HOST));
            *url = s3_url(&request.s3.take().unwrap_or_else(|| url.clone()), is_virtual);
            if let Some(given) = request.region.take() {
                *region = trimmed(given);
            }
            new.omits_tags = request.omit_tags.take().unwrap_or(new.omits_tags);
            if let Some(credentials) = request.credentials.take() {
                *access_key_id = trimmed(credentials.access_key_id);
                secret = Some(credentials.secret_access_key);
            }
        }
        RemoteService::Webhook { url, events_per_request } => {
            if let Some(given) = request.webhook.take() {
                *url = trimmed(given);
            }
            *events_per_request = check_batch(request.events_per_request.take().unwrap_or(*events_per_request))?;
            secret = request.secret.take();
        }
        RemoteService::Kafka { brokers, uses_tls, sasl, .. } => {
            if let Some(given) = request.brokers.take() {
                *brokers = broker_list(&given);
            }
            *uses_tls |= request.ca.as_ref().is_some_and(|ca| !ca.is_empty());
            if sasl.is_some() {
                secret = request.secret.take();
            }
        }
    }
    if let Some(secret) = secret {
        new.secret = trimmed(secret.0);
    }
    if let Some(given) = request.ca.take() {
        new.ca = Some(given);
    }
    // An empty text selects the system's CAs.
    if new.ca.as_deref() == Some("") {
        new.ca = None;
    }
    Ok(())
}

/// Like [`grants`], but a tenant can also be given as `#ID`. Earlier releases left a deleted tenant's grants behind, and such a
/// tenant has no name any more.
async fn grants_to_remove(services: &Services, disallow: Vec<RemoteGrant>, is_s3: bool) -> ApiResult<Vec<records::RemoteGrant>> {
    let deleted = |grant: &RemoteGrant| TenantNames::parse_unknown(grant.tenant.as_deref()?);
    let (by_id, by_name): (Vec<_>, _) = disallow.into_iter().partition(|grant| deleted(grant).is_some());
    let mut removed = grants(services, by_name, is_s3).await?;
    removed.extend(by_id.into_iter().map(|grant| records::RemoteGrant { tenant: deleted(&grant), bucket: grant.bucket }));
    Ok(removed)
}

async fn added_view(services: &Services, name: String, Added { record, problem, warnings }: Added) -> ApiResult<AddedRemote> {
    Ok(AddedRemote { remote: view(services, name, record).await?, secret: None, problem, warnings })
}

fn broker_list(text: &str) -> String {
    text.split([',', ' ']).filter(|broker| !broker.is_empty()).collect::<Vec<_>>().join(",")
}

fn check_batch(events: u32) -> ApiResult<u32> {
    let invalid = || ApiError::invalid(format!("a request can have 1 to {EVENTS_PER_REQUEST_MAX} events"));
    if (1..=EVENTS_PER_REQUEST_MAX).contains(&events) { Ok(events) } else { Err(invalid()) }
}

fn check_backlog(limit: u64) -> ApiResult<u64> {
    let (least, most) = BACKLOG_RANGE.into_inner();
    let invalid = || ApiError::invalid(format!("the backlog limit must be {least} to {most} changes"));
    if BACKLOG_RANGE.contains(&limit) { Ok(limit) } else { Err(invalid()) }
}

fn too_many_grants() -> ApiError {
    ApiError::invalid(format!("a remote can allow at most {GRANTS_MAX} tenants or buckets"))
}

async fn grants(services: &Services, allow: Vec<RemoteGrant>, is_s3: bool) -> ApiResult<Vec<records::RemoteGrant>> {
    if allow.len() > GRANTS_MAX {
        return Err(too_many_grants());
    }
    let is_pattern = |text: &str| match text.strip_suffix('*') {
        // The start of a name is checked by giving it an ending that is valid in any name.
        Some(start) => BucketName::is_valid(&format!("{start}any")),
        None => BucketName::is_valid(text),
    };
    let mut grants = Vec::new();
    for RemoteGrant { tenant, bucket } in allow {
        let is_valid = if is_s3 { bucket.as_deref().is_some_and(is_pattern) } else { bucket.is_none() };
        if !is_valid {
            return Err(ApiError::invalid(
                "an S3 remote allows destination buckets, such as backups or backup-*. Others allow only tenants",
            ));
        }
        let tenant = if tenant.as_deref() == Some("*") {
            None
        } else {
            Some(find_tenant(&services.first.store, tenant.as_deref()).await?.id)
        };
        grants.push(records::RemoteGrant { tenant, bucket });
    }
    Ok(grants)
}

async fn view(services: &Services, name: String, record: RemoteRecord) -> ApiResult<Remote> {
    let tenants = TenantNames::read(&services.first.store, record.grants.iter().filter_map(|grant| grant.tenant)).await?;
    let mut allow = Vec::new();
    for records::RemoteGrant { tenant, bucket } in record.grants {
        let tenant = tenant.map_or_else(|| "*".to_owned(), |id| tenants.known(id));
        allow.push(RemoteGrant { tenant: Some(tenant), bucket });
    }
    let (kind, address, user) = match record.service {
        RemoteService::S3 { url, access_key_id, .. } => ("s3", url, Some(access_key_id)),
        // The query can hold a token.
        RemoteService::Webhook { url, .. } => ("webhook", url.split('?').next().unwrap_or_default().to_owned(), None),
        RemoteService::Kafka { brokers, topic, sasl, .. } => ("kafka", format!("{brokers}/{topic}"), sasl.map(|(_, user)| user)),
    };
    let arn = if kind == "s3" { format!("arn:aws:iam:::role/{name}") } else { format!("arn:aws:sqs:::{name}") };
    Ok(Remote {
        name,
        kind: kind.to_owned(),
        address,
        user,
        arn,
        allow,
        backlog_limit: record.backlog_max,
        has_ca: record.ca.is_some(),
        omit_tags: record.omits_tags,
    })
}
