//! The pages of administrators, for the test of the templates.

use super::{Administrator, history, keys, limits, safety, usage};
use crate::templates::tests::Pages;

pub fn add_pages(pages: &mut Pages) {
    pages.add("admin/overview.html", safety::overview);
    pages.add("admin/jobs.html", Administrator::jobs);
    pages.add("admin/queues.html", Administrator::queues);
    pages.add("admin/tenants.html", Administrator::tenants);
    pages.add("admin/trash.html", Administrator::trash);
    pages.add("admin/imports.html", Administrator::imports);
    pages.add("admin/audit.html", Administrator::audit);
    pages.add("admin/usage.html", usage::page);
    pages.add("admin/history.html", history::page);
    pages.add("admin/limits.html", limits::page);
    pages.add("admin/keys.html", keys::page);
    pages.add("admin/new-key.html", keys::create);
    pages.add("admin/entities.html", Administrator::entities);
    pages.add("admin/entity.html", Administrator::entity);
    pages.add("admin/people.html", Administrator::people);
    pages.add("admin/removed-person.html", Administrator::remove_person);
}
