//! Remotes. `cairn-remote` checks and stores them.

use cairn_admin_api::{AddedRemote, Empty, KafkaTopic, List, NewRemote, Remote, RemoteBuckets, RemoteGrant, Secret, endpoints};
use cairn_remote::Definition;
use cairn_types::BucketName;
use cairn_types::records::{self, RemoteRecord, RemoteService};

use super::directory::{TenantNames, find_tenant};
use crate::Database;
use crate::error::{ApiError, ApiResult};
use crate::router::Routes;

const DEFAULT_REGION: &str = "us-east-1";
const BACKLOG_DEFAULT: u64 = 1_000_000;
const BACKLOG_RANGE: std::ops::RangeInclusive<u64> = 100..=100_000_000;
const EVENTS_PER_REQUEST_MAX: u32 = 500;
const GRANTS_MAX: usize = 1000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(async |context, endpoints::ListRemotes(query)| {
            let database = context.database()?;
            let page = database.imports.remotes().list(query.after, query.limit.0).await?;
            let next = page.entries.last().filter(|_| page.is_truncated).map(|(name, _)| name.clone());
            let mut items = Vec::new();
            for (name, record) in page.entries {
                items.push(view(database, name, record).await?);
            }
            Ok(List { items, next })
        })
        .on(async |context, endpoints::AddRemote(body)| Box::pin(add(context.database()?, body)).await)
        .on(async |context, endpoints::RemoveRemote(name)| {
            Ok(context.database()?.imports.remove_remote(&name).await.map(|()| Empty {})?)
        })
        .on(async |context, endpoints::GetRemoteBuckets(name)| {
            Ok(RemoteBuckets { buckets: context.database()?.imports.remotes().buckets(&name).await? })
        })
}

async fn add(database: &Database, request: NewRemote) -> ApiResult<AddedRemote> {
    let NewRemote {
        name,
        s3,
        region,
        credentials,
        webhook,
        events_per_request,
        kafka,
        secret,
        ca,
        allow,
        backlog_limit,
        replace,
    } = request;
    let (remotes, secret) = (database.imports.remotes(), secret.map(|secret| secret.0.trim().to_owned()));
    let mut generated = None;
    let (service, secret) = match (s3, webhook, kafka, credentials) {
        (Some(url), None, None, Some(credentials)) if secret.is_none() && events_per_request.is_none() => {
            let service = RemoteService::S3 {
                url: url.trim().trim_end_matches('/').to_ascii_lowercase(),
                region: region.map_or_else(|| DEFAULT_REGION.to_owned(), |region| region.trim().to_owned()),
                access_key_id: credentials.access_key_id.trim().to_owned(),
            };
            (service, credentials.secret_access_key.0.trim().to_owned())
        }
        (None, Some(url), None, None) if region.is_none() => {
            let events_per_request = events_per_request.unwrap_or(1);
            if !(1..=EVENTS_PER_REQUEST_MAX).contains(&events_per_request) {
                return Err(ApiError::invalid(format!("a request can have 1 to {EVENTS_PER_REQUEST_MAX} events")));
            }
            let secret = match secret {
                None => remotes.webhook_secret(&name).await?,
                given => given,
            };
            let secret =
                secret.unwrap_or_else(|| generated.insert(Secret(cairn_remote::new_secret(&*database.random))).0.clone());
            (RemoteService::Webhook { url: url.trim().to_owned(), events_per_request }, secret)
        }
        (None, None, Some(KafkaTopic { brokers, topic, tls, sasl, username }), None)
            if region.is_none() && events_per_request.is_none() =>
        {
            if sasl.is_some() != username.is_some() || sasl.is_some() != secret.is_some() {
                return Err(ApiError::invalid(
                    "SASL needs a mechanism, a user and a password: --sasl, --username and --secret-file",
                ));
            }
            let brokers = brokers.split([',', ' ']).filter(|broker| !broker.is_empty()).collect::<Vec<_>>().join(",");
            let sasl = sasl.map(|name| name.trim().to_ascii_uppercase().replace('_', "-")).zip(username);
            (RemoteService::Kafka { brokers, topic, uses_tls: tls || ca.is_some(), sasl }, secret.unwrap_or_default())
        }
        _ => {
            return Err(ApiError::invalid(
                "a remote is an S3 service with credentials, a webhook or a Kafka topic, with only the options of its kind",
            ));
        }
    };
    let backlog_max = backlog_limit.unwrap_or(BACKLOG_DEFAULT);
    if !BACKLOG_RANGE.contains(&backlog_max) {
        return Err(ApiError::invalid(format!(
            "the backlog limit must be {} to {} changes",
            BACKLOG_RANGE.start(),
            BACKLOG_RANGE.end()
        )));
    }
    let grants = grants(database, allow, matches!(service, RemoteService::S3 { .. })).await?;
    let (record, problem) = remotes.add(&name, Definition { service, ca, secret, grants, backlog_max }, replace).await?;
    Ok(AddedRemote { remote: view(database, name, record).await?, secret: generated, problem })
}

async fn grants(database: &Database, allow: Vec<RemoteGrant>, is_s3: bool) -> ApiResult<Vec<records::RemoteGrant>> {
    if allow.len() > GRANTS_MAX {
        return Err(ApiError::invalid(format!("a remote can allow at most {GRANTS_MAX} tenants or buckets")));
    }
    let is_pattern =
        |text: &str| BucketName::is_valid(&text.strip_suffix('*').map_or(text.to_owned(), |start| format!("{start}any")));
    let mut grants = Vec::new();
    for RemoteGrant { tenant, bucket } in allow {
        match &bucket {
            Some(pattern) if is_s3 && is_pattern(pattern) => {}
            None if !is_s3 => {}
            _ => {
                return Err(ApiError::invalid(
                    "an S3 remote allows destination buckets, such as backups or backup-*. Others allow only tenants",
                ));
            }
        }
        let tenant =
            if tenant.as_deref() == Some("*") { None } else { Some(find_tenant(&database.store, tenant.as_deref()).await?.id) };
        grants.push(records::RemoteGrant { tenant, bucket });
    }
    Ok(grants)
}

async fn view(database: &Database, name: String, record: RemoteRecord) -> ApiResult<Remote> {
    let (mut tenants, mut allow) = (TenantNames::default(), Vec::new());
    for records::RemoteGrant { tenant, bucket } in record.grants {
        let tenant = if let Some(id) = tenant { tenants.name(&database.store, id).await? } else { "*".to_owned() };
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
    })
}
