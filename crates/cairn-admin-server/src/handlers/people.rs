//! Lists and removes the people who use single sign-on (ADR 55).

use cairn_admin_api::{self as api, List, RemovedPerson, TenantFilter, endpoints};
use cairn_store::directory::{Person, TenantNames};

use super::keys::KeyNames;
use crate::Services;
use crate::error::ApiResult;
use crate::routes::Routes;
use crate::views::{iso8601, shown_access};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(async |context, endpoints::ListPeople(query)| list(context.services()?, query).await).on(
        async |context, endpoints::RemovePerson(id, query)| {
            let services = context.services()?;
            let mut names = KeyNames::default();
            let removed =
                services.directory.remove_person(&context.author, &id, query.tenant.as_deref(), &context.caller.actor()).await?;
            Ok(RemovedPerson {
                id: removed.id,
                revoked: removed.revoked,
                made_for_others: names.keys(services, removed.made_for_others).await?,
                of_unknown_creator: names.keys(services, removed.of_unknown_creator).await?,
            })
        },
    )
}

async fn list(services: &Services, filter: TenantFilter) -> ApiResult<List<api::Person>> {
    let (people, next) = services.directory.list_people(filter.tenant.as_deref(), filter.after, filter.limit.0).await?;
    let names = TenantNames::read(&services.first.store, people.iter().filter_map(|person| person.tenant)).await?;
    let mut items = Vec::new();
    for Person { tenant, record } in people {
        items.push(api::Person {
            id: record.id,
            tenant: tenant.map(|tenant| names.known(tenant)),
            access: record.access.map(shown_access),
            store_administrator: record.is_store_administrator,
            last_sign_on: record.last_sign_on.map(|time| iso8601(time.0)),
        });
    }
    Ok(List::new(items, next))
}
