//! The templates and assets, which are compiled into the binary. Every value in a template is escaped for HTML (K5).
//!
//! A value's hidden characters become visible escapes too. A value that the browser sends back must stay unchanged, so it needs
//! the filter `exact` or `url`.

use std::borrow::Cow;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use cairn_config::escape;
use http::header::CACHE_CONTROL;
use minijinja::{AutoEscape, Environment, HtmlEscape, State, UndefinedBehavior, Value, context};

use crate::reply::{self, Outcome, Problem, Reply};

macro_rules! embed {
    ($directory:literal: $($name:literal),* $(,)?) => {
        &[$(($name, include_str!(concat!("../", $directory, "/", $name)))),*]
    };
}

const TEMPLATES: &[(&str, &str)] = embed!("templates":
    "layout.html", "ui.html", "error.html", "sign-in.html",
    "user/buckets.html", "bucket/page.html", "user/folder.html", "user/object.html", "user/share-link.html", "user/connect.html",
    "bucket/settings.html", "bucket/access.html", "bucket/rules.html", "bucket/cors.html", "bucket/lifecycle.html",
    "bucket/lifecycle-preview.html", "bucket/website.html", "bucket/notification.html", "bucket/replication.html",
    "bucket/parts.html", "user/uploads.html", "user/bulk-progress.html", "user/search-progress.html",
    "admin/overview.html", "admin/tenants.html", "admin/usage.html", "admin/keys.html", "admin/new-key.html", "admin/trash.html",
    "admin/imports.html", "admin/entities.html", "admin/entity.html", "admin/people.html", "admin/removed-person.html",
    "admin/audit.html", "admin/parts.html", "admin/jobs.html", "admin/queues.html",
    "admin/history.html", "admin/deletions.html", "admin/limits.html", "sso-callback.html", "navigation.html", "user/sizes.html",
    "admin/buckets.html", "admin/requests.html", "admin/request-rows.html",
    "bucket/denied.html", "bucket/history.html", "bucket/requests.html",
);
const ASSETS: &[(&str, &str)] = embed!("assets":
    "admin.css", "admin.js", "sso.js", "console.css", "console.js", "page.js", "listing.js", "bulk.js", "upload.js", "logo.svg",
    "requests.js", "drafts.js",
);

static ENVIRONMENT: LazyLock<Result<Environment<'static>, minijinja::Error>> = LazyLock::new(environment);

fn environment() -> Result<Environment<'static>, minijinja::Error> {
    let mut environment = Environment::new();
    environment.set_auto_escape_callback(|_| AutoEscape::Html);
    environment.set_formatter(|out, state, value| {
        if !value.is_safe()
            && let Some(Cow::Owned(shown)) = value.as_str().map(escape::line)
        {
            return minijinja::escape_formatter(out, state, &Value::from(shown));
        }
        minijinja::escape_formatter(out, state, value)
    });
    environment.add_filter("exact", exact);
    environment.add_filter("document", |text: Option<&str>| verbatim(&escape::document(text.unwrap_or_default())));
    environment
        .add_filter("content", |text: &str| verbatim(&escape::except(text.trim_start_matches('\u{feff}'), &['\n', '\r', '\t'])));
    // The admin API and S3 leave out fields that are not set, so a render cannot tell an unset field from an unknown one. It
    // accepts both, and the tests reject unknown fields.
    environment.set_undefined_behavior(UndefinedBehavior::Chainable);
    environment.add_filter("bytes", cairn_admin_client::bytes);
    environment.add_filter("number", cairn_admin_client::number);
    environment.add_filter("counted", cairn_admin_client::count);
    environment.add_filter("minute", cairn_admin_client::minute);
    environment.add_filter("url", cairn_admin_api::encode);
    let viewer = |state: &State| state.lookup("viewer").unwrap_or_default();
    // Advice has line feeds for a terminal.
    environment.add_filter("commands", move |state: &State, text: &str, tenant: Option<&str>| {
        commands(&viewer(state), tenant, text).replace('\n', " ")
    });
    environment.add_filter("sentence", move |state: &State, text: &str, tenant: Option<&str>| {
        commands(&viewer(state), tenant, &sentence(text))
    });
    environment.add_filter("duration", duration);
    environment.add_filter("administrator", administrator);
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    environment.add_global("assets", format!("/assets/{:x}", hasher.finish()));
    for (name, source) in TEMPLATES {
        environment.add_template(name, source)?;
    }
    Ok(environment)
}

/// Escapes text only for HTML.
fn verbatim(text: &str) -> Value {
    let mut html = String::new();
    for character in HtmlEscape(text).to_string().chars() {
        // Control characters are written as they are, because HTML reads the reference to a C1 control character as a character
        // of Windows-1252.
        if escape::is_hidden(character) && !character.is_control() {
            let _ = write!(html, "&#x{:x};", u32::from(character));
        } else {
            html.push(character);
        }
    }
    Value::from_safe_string(html)
}

fn exact(value: Value) -> Value {
    match value.as_str() {
        Some(text) if !value.is_safe() => verbatim(text),
        _ => value,
    }
}

pub fn render(name: &str, values: &Value, shared: &Value) -> Outcome<String> {
    let template = ENVIRONMENT.as_ref().map_err(Problem::internal)?.get_template(name).map_err(Problem::internal)?;
    template.render(context! { ..values.clone(), ..shared.clone() }).map_err(Problem::internal)
}

/// Serves an asset. Its URL has a hash of all assets, so an upgrade bypasses the browser's cache.
pub fn asset(name: &str) -> Outcome {
    let (_, text) = ASSETS.iter().find(|(own, _)| *own == name).ok_or_else(Problem::no_page)?;
    let content_type = match name.rsplit('.').next() {
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        _ => "image/svg+xml",
    };
    let mut response = reply::with_type(content_type, *text);
    // The lifetime is short, because during a rolling upgrade an older gateway can respond to the new URL.
    reply::set(&mut response, CACHE_CONTROL, "max-age=600");
    Ok(Reply::Raw(response))
}

/// Gives a message of the API a capital letter and a full stop, and removes its advice for the command line.
pub fn sentence(text: &str) -> String {
    let text = crate::reply::without_options(text);
    let mut characters = text.trim().trim_end_matches('.').chars();
    format!("{}{}.", characters.next().unwrap_or(' ').to_uppercase(), characters.as_str())
}

/// Completes the commands in a text for the store's administrator. Other viewers must not learn the gateway's paths.
pub fn commands(viewer: &Value, tenant: Option<&str>, text: &str) -> String {
    if viewer.get_attr("role").is_ok_and(|role| role.as_str() == Some("store")) {
        cairn_config::command::complete_for(tenant.unwrap_or("default"), text)
    } else {
        text.to_owned()
    }
}

/// Rewrites an administrator's name in the audit log, such as `token console:uid 0`, for a page.
fn administrator(logged: &str) -> String {
    let name = logged.strip_prefix("token console:").unwrap_or(logged);
    match name.split_once(' ') {
        _ if name.starts_with(crate::sessions::TENANT_LINK) => "sign-in link".to_owned(),
        Some(("uid", "0")) => "root on the server".to_owned(),
        Some(("uid", id)) => format!("user {id} on the server"),
        Some(("certificate", fingerprint)) => format!("certificate {fingerprint:.12}"),
        _ => logged.replacen("token console:", "token ", 1),
    }
}

fn duration(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h {} min", seconds / 3600, seconds / 60 % 60),
    }
}

#[cfg(test)]
mod checker;
#[cfg(test)]
pub mod tests;
