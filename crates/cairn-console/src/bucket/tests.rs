//! The tabs of a bucket, for the test of the templates.

use cairn_s3::xml::documents::{
    CORS, ENCRYPTION, LIFECYCLE, LOGGING, NOTIFICATION, OBJECT_LOCK, OWNERSHIP, PUBLIC_ACCESS_BLOCK, REPLICATION, WEBSITE,
};

use super::rules::{self, Rules};
use super::{BucketPage, access, denial, settings};
use crate::admin::{deletions, requests};
use crate::templates::tests::Pages;
use crate::user::tests::{add_tabs, elements};

pub fn add_pages(pages: &mut Pages) {
    pages.add("bucket/lifecycle-preview.html", |page| rules::preview_lifecycle(page, ""));
    let frame = pages.awaited(|page| BucketPage::frame(page, ""));
    add_tabs(pages, &frame);
    let rules = pages.awaited(|(rules, page)| Rules::page(rules, page));
    for (template, values, documents) in [
        ("bucket/denied.html", pages.returned(denial), &[][..]),
        ("bucket/history.html", pages.awaited(deletions::of_bucket), &[]),
        ("bucket/requests.html", pages.returned(|()| requests::table()), &[]),
        ("bucket/settings.html", pages.awaited(settings::page), &[ENCRYPTION, OBJECT_LOCK, LOGGING]),
        ("bucket/access.html", pages.awaited(access::page), &[PUBLIC_ACCESS_BLOCK, OWNERSHIP]),
        ("bucket/cors.html", rules.clone(), &[CORS]),
        ("bucket/website.html", rules.clone(), &[WEBSITE]),
        ("bucket/notification.html", rules.clone(), &[NOTIFICATION]),
        ("bucket/lifecycle.html", rules.clone(), &[LIFECYCLE]),
        // It shares the macro that shows a filter with the lifecycle page.
        ("bucket/replication.html", rules, &[REPLICATION, LIFECYCLE]),
    ] {
        pages.add_schemas(template, vec![values, frame.clone()], elements(documents));
    }
}
