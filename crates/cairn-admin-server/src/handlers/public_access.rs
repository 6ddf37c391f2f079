//! Public prefixes, and Block Public Access for a bucket, a tenant and the service.

use cairn_admin_api::{BlockLevel, PublicAccessBlock, PublicAccessBlocks, PublicPrefixes, Setting as _, endpoints};
use cairn_store::administration::Tenant;
use cairn_store::api::{
    self as stored, Author, Bucket, BucketConfigChange, BucketSetting, SettingCondition, StoreError, StoreSettings as _,
    update_bucket,
};
use cairn_store::directory::{find_bucket, find_tenant};
use cairn_types::records::{PublicBlockRecord, PublicPrefixesRecord};
use cairn_types::{ObjectKey, TenantId};

use crate::Services;
use crate::error::{ApiError, ApiResult};
use crate::lookup::find_with_settings;
use crate::request::RequestContext;
use crate::routes::Routes;

/// The limit on the public prefixes of a bucket. It is low because every anonymous request searches the list.
const PREFIXES_MAX: usize = 100;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on_read(async |context, endpoints::GetPublicPrefixes(name, query)| {
            prefixes(context.services()?, query.tenant.as_deref(), &name).await
        })
        .on(async |context, endpoints::SetPublicPrefixes(name, query, body)| {
            let tenant = query.tenant.as_deref();
            let prefixes = body.prefixes;
            set_prefixes(&context, tenant, &name, prefixes).await
        })
        .on(async |context, endpoints::DeletePublicPrefixes(name, query)| {
            set_prefixes(&context, query.tenant.as_deref(), &name, Vec::new()).await
        })
        .on(async |context, endpoints::GetPublicAccessBlock(query)| blocks(context.services()?, &query).await)
        .on(async |context, endpoints::SetPublicAccessBlock(query, body)| {
            set_block(&context.author, context.services()?, &query, body).await
        })
}

pub async fn prefixes(services: &Services, tenant: Option<&str>, name: &str) -> ApiResult<PublicPrefixes> {
    let bucket = find_with_settings(services, &find_tenant(&services.first.store, tenant).await?, name).await?;
    Ok(PublicPrefixes { prefixes: prefixes_of(&bucket)? })
}

pub(super) fn prefixes_of(bucket: &Bucket) -> ApiResult<Vec<String>> {
    let record = bucket.config.get::<PublicPrefixesRecord>().map_err(StoreError::from)?;
    Ok(record.map_or_default(|record| record.prefixes.clone()))
}

/// Replaces the public prefixes. An empty list deletes them.
async fn set_prefixes(
    context: &RequestContext,
    tenant: Option<&str>,
    name: &str,
    mut prefixes: Vec<String>,
) -> ApiResult<PublicPrefixes> {
    prefixes.sort();
    prefixes.dedup();
    check_prefixes(&prefixes)?;
    let services = context.services()?;
    let tenant = &find_tenant(&services.first.store, tenant).await?;
    let wanted = &prefixes;
    let derive = |bucket: Bucket| async move {
        let stored = bucket.config.get::<PublicPrefixesRecord>().ok().flatten();
        let before = PublicPrefixes { prefixes: stored.map_or_default(|record| record.prefixes.clone()) };
        context.precondition.check(&before.revision())?;
        // A block never prevents the removal of a public prefix.
        if wanted.iter().any(|prefix| !before.prefixes.contains(prefix)) {
            check_not_blocked(services, tenant, &bucket).await?;
        }
        let change = if wanted.is_empty() {
            BucketConfigChange::delete::<PublicPrefixesRecord>()
        } else {
            BucketConfigChange::put(&PublicPrefixesRecord { prefixes: wanted.clone() })
        };
        ApiResult::Ok(vec![BucketSetting::Config(change)])
    };
    let bucket_id = find_bucket(&services.first.store, tenant, name).await?.id;
    update_bucket(&context.author, &*services.objects, bucket_id, derive).await?;
    Ok(PublicPrefixes { prefixes })
}

fn check_prefixes(prefixes: &[String]) -> ApiResult<()> {
    if prefixes.len() > PREFIXES_MAX {
        return Err(ApiError::invalid(format!("a bucket may have {PREFIXES_MAX} public prefixes; got {}", prefixes.len())));
    }
    if prefixes.iter().any(|prefix| prefix.len() > ObjectKey::LENGTH_MAX) {
        return Err(ApiError::invalid(format!("a public prefix may have at most {} bytes", ObjectKey::LENGTH_MAX)));
    }
    match prefixes.iter().find(|prefix| prefix.starts_with('/') || prefix.contains('*')) {
        Some(prefix) => Err(ApiError::invalid(format!(
            "a public prefix is the literal start of a key, such as img/, without a leading slash or a wildcard; got {prefix:?}"
        ))),
        None => Ok(()),
    }
}

pub(super) async fn check_not_blocked(services: &Services, tenant: &Tenant, bucket: &Bucket) -> ApiResult<()> {
    let blocks = blocks_of(services, Some(tenant), Some(bucket)).await?;
    let levels = [
        (Some(blocks.service), "service", " --all".to_owned()),
        (blocks.tenant, "tenant", format!(" --tenant {}", tenant.name)),
        (blocks.bucket, "bucket", format!(" --tenant {} --bucket {}", tenant.name, bucket.name)),
    ];
    match levels.into_iter().find(|(block, ..)| block.is_some_and(|block| block.block_public_policy)) {
        Some((_, level, options)) => Err(ApiError::invalid(format!(
            "public access is blocked for the {level}. Nothing was changed. To lift the block, run \
             `cairn admin public-access unblock{options}`."
        ))),
        None => Ok(()),
    }
}

pub async fn blocks(services: &Services, level: &BlockLevel) -> ApiResult<PublicAccessBlocks> {
    let (tenant, bucket) = find_level(services, level).await?;
    blocks_of(services, tenant.as_ref(), bucket.as_ref()).await
}

pub async fn set_block(
    author: &Author,
    services: &Services,
    level: &BlockLevel,
    block: PublicAccessBlock,
) -> ApiResult<PublicAccessBlocks> {
    let PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets } = block;
    let block = stored::PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets };
    let (tenant, bucket) = find_level(services, level).await?;
    let name = PublicBlockRecord::name(tenant.map(|tenant| tenant.id));
    match bucket {
        Some(bucket) => services.objects.set_public_access_block(author, bucket.id, Some(block)).await?,
        None if block == stored::PublicAccessBlock::NONE => {
            services.first.store.delete_setting::<PublicBlockRecord>(author, &name, SettingCondition::None).await?;
        }
        None => services.first.store.put_setting(author, &name, &PublicBlockRecord { block }, SettingCondition::None).await?,
    }
    blocks(services, level).await
}

async fn find_level(services: &Services, level: &BlockLevel) -> ApiResult<(Option<Tenant>, Option<Bucket>)> {
    if level.tenant.is_none() && level.bucket.is_none() {
        return Ok((None, None));
    }
    let tenant = find_tenant(&services.first.store, level.tenant.as_deref()).await?;
    let bucket = match &level.bucket {
        Some(name) => Some(find_with_settings(services, &tenant, name).await?),
        None => None,
    };
    Ok((Some(tenant), bucket))
}

async fn stored_block(services: &Services, tenant: Option<TenantId>) -> ApiResult<stored::PublicAccessBlock> {
    let record = services.first.store.setting::<PublicBlockRecord>(&PublicBlockRecord::name(tenant)).await?;
    Ok(record.map_or(stored::PublicAccessBlock::NONE, |record| record.block))
}

async fn blocks_of(services: &Services, tenant: Option<&Tenant>, bucket: Option<&Bucket>) -> ApiResult<PublicAccessBlocks> {
    let service = stored_block(services, None).await?;
    let tenant = match tenant {
        Some(tenant) => Some(stored_block(services, Some(tenant.id)).await?),
        None => None,
    };
    let bucket = bucket.map(|bucket| bucket.public_access_block.unwrap_or(stored::PublicAccessBlock::NONE));
    let effective = tenant.into_iter().chain(bucket).fold(service, stored::PublicAccessBlock::union);
    Ok(PublicAccessBlocks {
        service: view(service),
        tenant: tenant.map(view),
        bucket: bucket.map(view),
        effective: view(effective),
    })
}

pub(super) fn view(block: stored::PublicAccessBlock) -> PublicAccessBlock {
    let stored::PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets } = block;
    PublicAccessBlock { block_public_acls, ignore_public_acls, block_public_policy, restrict_public_buckets }
}
