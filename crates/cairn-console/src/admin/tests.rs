//! The pages of administrators, for the test of the templates, and a test of their wording.

use super::{Administrator, deletions, history, keys, limits, requests, safety, tenants, usage};
use crate::templates::tests::Pages;

pub fn add_pages(pages: &mut Pages) {
    pages.add("admin/overview.html", safety::overview);
    pages.add("admin/buckets.html", usage::buckets);
    pages.add("admin/requests.html", requests::page);
    pages.add("admin/request-rows.html", requests::step);
    pages.add("admin/jobs.html", Administrator::jobs);
    pages.add("admin/queues.html", Administrator::queues);
    pages.add("admin/tenants.html", tenants::page);
    pages.add("admin/trash.html", Administrator::trash);
    pages.add("admin/deletions.html", deletions::page);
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

#[test]
fn no_page_names_a_command_line_option() {
    let folder = |name| std::fs::read_dir(format!("{}/templates/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    for entry in folder("admin").chain(folder("bucket")) {
        let path = entry.unwrap().path();
        let text = std::fs::read_to_string(&path).unwrap();
        let option = text.split("--").skip(1).find(|rest| rest.starts_with(char::is_alphabetic));
        assert_eq!(option.and_then(|rest| rest.lines().next()), None, "{}", path.display());
    }
}
