//! The pages of users, groups, managed policies and people.

use cairn_admin_api::{
    BucketFilter, Entity, EntityChange, EntityRemoval, InTenant, NewKey, Person, PersonScope, RemovedPerson, Setting as _,
    TenantFilter, endpoints,
};
use cairn_admin_client::commands::person::role;
use cairn_admin_server::Authority;

use super::{Administrator, keys};
use crate::reply::{Outcome, Problem, Reply};
use crate::values::{Values, values};

impl Administrator<'_> {
    /// `users`, `groups` or `policies`.
    fn kind(&self) -> String {
        self.visit.fields.typed("kind").unwrap_or("users").to_owned()
    }

    /// A form always names its tenant, so that it acts only on the tenant that its page shows.
    fn tenant_of_form(&self) -> Outcome<Option<String>> {
        self.visit.fields.required("tenant").map(|tenant| Some(tenant.to_owned()))
    }

    fn listing(&self, kind: &str) -> endpoints::ListEntities {
        endpoints::ListEntities(kind.to_owned(), BucketFilter::of(Some(self.tenant().to_owned())))
    }

    pub(super) async fn entities(&self) -> Outcome<impl Values> {
        let (rows, pager) = self.search(move || self.listing(&self.kind()), |entity: &Entity| entity.name.clone()).await?;
        self.with_tenants(values! { kind: self.kind(), rows, ..pager }).await
    }

    pub(super) async fn entity(&self) -> Outcome<impl Values> {
        let kind = self.kind();
        let tenant = self.tenant().to_owned();
        let name = self.visit.fields.exact("name").to_owned();
        let entity = self.call(endpoints::GetEntity(kind.clone(), name, InTenant { tenant: Some(tenant.clone()) })).await?;
        let names = async |of: &str, is_wanted: bool| -> Outcome<Vec<String>> {
            let all = if is_wanted { self.all(self.listing(of)).await? } else { Vec::new() };
            Ok(all.into_iter().map(|entity| entity.name).collect())
        };
        let groups = names("groups", kind == "users").await?;
        let policies = names("policies", kind != "policies").await?;
        Ok(values! { kind, tenant, revision: entity.revision(), entity, groups, policies })
    }

    pub(super) async fn change_entity(&self, action: &str) -> Outcome {
        let fields = &self.visit.fields;
        let kind = self.kind();
        let tenant = self.tenant_of_form()?;
        let name = fields.required("name")?.to_owned();
        let unchanged = EntityChange::default();
        let other = || fields.required("other").map(str::to_owned);
        // The text is not trimmed, so that an error names the line that the editor shows.
        let document = if fields.has("document") { Some(fields.exact("document").to_owned()) } else { None };
        let required = || document.clone().ok_or_else(|| Problem::invalid("Enter the policy."));
        let change = match action {
            "create" => {
                let change = EntityChange { name: Some(name), document, ..unchanged };
                return self.submit(endpoints::CreateEntity(kind, InTenant { tenant }, change), "Created.").await;
            }
            "delete" => {
                let removal = EntityRemoval { tenant, with_keys: Some("true".to_owned()) };
                return self.submit(endpoints::DeleteEntity(kind, name, removal), "Deleted.").await;
            }
            "enable" | "disable" => EntityChange { enabled: Some(action == "enable"), ..unchanged },
            "join" => EntityChange { join: vec![other()?], ..unchanged },
            "leave" => EntityChange { leave: vec![other()?], ..unchanged },
            "attach" => EntityChange { attach: vec![other()?], ..unchanged },
            "detach" => EntityChange { detach: vec![other()?], ..unchanged },
            "add-inline" => {
                let new = other()?;
                let entity =
                    self.call(endpoints::GetEntity(kind.clone(), name.clone(), InTenant { tenant: tenant.clone() })).await?;
                if entity.documents.iter().any(|old| old.name.eq_ignore_ascii_case(&new)) {
                    let message = format!("{name} already has an inline policy named {new}. Edit it, or enter another name.");
                    return Err(Problem::invalid(message));
                }
                EntityChange { inline: [(new, Some(required()?))].into(), ..unchanged }
            }
            "put-inline" => EntityChange { inline: [(other()?, Some(required()?))].into(), ..unchanged },
            "delete-inline" => EntityChange { inline: [(other()?, None)].into(), ..unchanged },
            "update" => EntityChange { document: Some(required()?), ..unchanged },
            "set-default" => EntityChange { default_version: Some(other()?), ..unchanged },
            _ => return Err(Problem::no_page()),
        };
        let request = endpoints::ChangeEntity(kind, name, InTenant { tenant }, change);
        let confirmation = "Saved. It takes effect within a second.";
        // These name their whole change, and replace nothing.
        if matches!(action, "enable" | "disable" | "join" | "leave" | "attach" | "detach") {
            return self.call(request).await.map(|_| Reply::done(confirmation));
        }
        self.submit(request, confirmation).await
    }

    pub(super) async fn create_user_key(&self) -> Outcome<impl Values> {
        let fields = &self.visit.fields;
        let user = Some(fields.required("name")?.to_owned());
        let description = fields.typed("description").map(str::to_owned);
        keys::issue(self, NewKey { tenant: self.tenant_of_form()?, user, description, ..NewKey::default() }).await
    }

    /// A store administrator sees the people of all tenants.
    pub(super) async fn people(&self) -> Outcome<impl Values> {
        let (people, pager) =
            self.search(move || endpoints::ListPeople(TenantFilter::default()), |person: &Person| person.id.clone()).await?;
        let rows: Vec<_> = people.into_iter().map(|person| values! { role: role(&person), ..person }).collect();
        Ok(values! { rows, tenant: self.tenant(), is_everywhere: self.authority == Authority::Store, ..pager })
    }

    pub(super) async fn remove_person(&self) -> Outcome<RemovedPerson> {
        self.call(endpoints::RemovePerson(self.visit.fields.exact("id").to_owned(), PersonScope::default())).await
    }
}
