//! The pages of an access key, for the test of the templates.

use cairn_s3::xml::documents::TAGGING;
use cairn_s3::xml::schema::Schema;
use serde_json::{Map, Value, json};

use super::{buckets, bulk, folder, object, search, sizes, upload, xml};
use crate::templates::tests::Pages;

/// The JSON schema of what [`xml::to_value`] returns for an element.
fn converted(element: &Schema) -> Value {
    let child = |child: &Schema| {
        let one = converted(child);
        (child.name.to_owned(), if xml::REPEATED.contains(&child.name) { json!({ "items": one }) } else { one })
    };
    json!({ "properties": element.children().iter().map(child).collect::<Map<_, _>>() })
}

pub fn add_pages(pages: &mut Pages) {
    pages.add("user/buckets.html", |user| buckets::listed(user, None, None));
    pages.add("user/connect.html", |user| async move { buckets::connect(user) });
    pages.add("user/search-progress.html", search::step);
    pages.add("user/bulk-progress.html", |bucket| bulk::step(bucket, ""));
    pages.add("user/share-link.html", object::share);
}

/// Adds the tabs that show objects. `frame` is the schema of the values that all tabs have.
pub fn add_tabs(pages: &mut Pages, frame: &Value) {
    for (template, values, documents) in [
        ("user/folder.html", pages.awaited(folder::page), &[][..]),
        ("user/sizes.html", pages.awaited(sizes::page), &[]),
        ("user/uploads.html", pages.awaited(upload::incomplete), &[]),
        ("user/object.html", pages.awaited(object::page), &[TAGGING]),
    ] {
        pages.add_schemas(template, vec![values, frame.clone()], elements(documents));
    }
}

/// A page gets a whole document, or its rules.
pub fn elements(documents: &[Schema]) -> Value {
    let elements = documents.iter().flat_map(|root| root.children().iter().chain([root]));
    json!({ "anyOf": elements.map(converted).collect::<Vec<_>>() })
}
