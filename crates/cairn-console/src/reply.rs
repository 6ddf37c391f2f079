//! What a handler returns, and its conversion to an HTTP response.

use axum::body::Body;
use cairn_admin_server::ApiError;
use cairn_admin_server::connections::{self, HttpResponse};
use cairn_s3::error::S3Error;
use cairn_store::api::StoreError;
use http::header::{CONTENT_TYPE, HeaderName, LOCATION};
use http::{HeaderValue, StatusCode};
use serde_json::{Value, json};

use crate::templates;
use crate::values::{Values, values};

pub type Outcome<T = Reply> = Result<T, Problem>;

pub enum Reply {
    /// A template and its values.
    Page(&'static str, minijinja::Value),
    /// A page that explains why the session may not use it.
    Refusal(&'static str, minijinja::Value),
    /// A template that the submitted form shows as its result.
    Fragment(&'static str, minijinja::Value),
    Json(Value),
    Raw(HttpResponse),
}

impl Reply {
    pub fn page(template: &'static str, values: &impl Values) -> Self {
        Self::Page(template, values.erased())
    }

    pub fn fragment(template: &'static str, values: &impl Values) -> Self {
        Self::Fragment(template, values.erased())
    }

    /// Reloads the page and shows a confirmation.
    pub fn done(message: impl Into<String>) -> Self {
        Self::Json(json!({ "message": message.into() }))
    }

    /// Opens another page and shows a confirmation.
    pub fn done_at(location: &str, message: &str) -> Self {
        Self::Json(json!({ "message": message, "location": location }))
    }

    pub fn redirect(location: &str) -> Self {
        let mut response = connections::text(StatusCode::SEE_OTHER, "");
        set(&mut response, LOCATION, location);
        Self::Raw(response)
    }
}

/// An error for the user.
#[derive(Debug)]
pub struct Problem {
    pub status: StatusCode,
    pub reason: Option<ProblemReason>,
    pub message: String,
}

/// The causes on which the console acts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProblemReason {
    QuotaExceeded,
    BucketNotEmpty,
}

impl ProblemReason {
    pub fn of_s3_code(name: &str) -> Option<Self> {
        match name {
            "QuotaExceeded" => Some(Self::QuotaExceeded),
            "BucketNotEmpty" => Some(Self::BucketNotEmpty),
            _ => None,
        }
    }
}

impl Problem {
    pub fn new(status: StatusCode, message: impl Into<String>) -> Self {
        Self { status, reason: None, message: message.into() }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, message)
    }

    pub fn forbidden(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// The form shows values that the setting no longer has.
    pub fn outdated_form() -> Self {
        let message = "The configuration has changed since this page was loaded. Reload the page and repeat your change.";
        Self::new(StatusCode::CONFLICT, message)
    }

    /// Whether a conditional change has failed because another one came first (R4).
    pub fn is_failed_precondition(&self) -> bool {
        self.status == StatusCode::PRECONDITION_FAILED
    }

    pub fn no_page() -> Self {
        Self::new(StatusCode::NOT_FOUND, "The console has no such page. S3 clients use the gateway's S3 address.")
    }

    /// The values of the error page, and the response to a form.
    pub fn describe_to(self, viewer: &minijinja::Value, tenant: Option<&str>) -> impl Values + use<> {
        let error = templates::commands(viewer, tenant, &templates::sentence(&self.message));
        values! { error, status: self.status.as_u16() }
    }

    pub fn internal(error: impl std::fmt::Display) -> Self {
        tracing::warn!(%error, "console: a request failed");
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, "The console failed. The gateway's log has the cause.")
    }
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        Self::new(error.status(), error.message)
    }
}

impl From<cairn_store::administration::AdministrationError> for Problem {
    fn from(error: cairn_store::administration::AdministrationError) -> Self {
        ApiError::from(error).into()
    }
}

impl From<S3Error> for Problem {
    fn from(error: S3Error) -> Self {
        let code = error.code();
        Self { reason: ProblemReason::of_s3_code(code.name), ..Self::new(code.status, error.message()) }
    }
}

/// The store's own messages can name servers, so users get those of S3.
impl From<StoreError> for Problem {
    fn from(error: StoreError) -> Self {
        S3Error::from(error).into()
    }
}

/// What the console says in place of the admin API's advice for the command line.
const REWORDED: [(&str, &str); 2] =
    [("choose a new one with --as", "enter a new one"), ("`--with-keys` revokes them", "Delete them first")];

/// Removes the advice that names a command-line option, which nobody can follow in a browser.
pub fn without_options(message: &str) -> String {
    let mut text = REWORDED.iter().fold(message.to_owned(), |text, (advice, own)| text.replace(advice, own));
    while let Some(at) = first_option(&text) {
        let Some(removed) = advice_around(&text, at) else { break };
        text.replace_range(removed, "");
    }
    text
}

/// The text to remove for the option at this offset: its parentheses, or else its clause. `None` if the option must stay.
fn advice_around(text: &str, at: usize) -> Option<std::ops::Range<usize>> {
    let (before, after) = text.split_at(at);
    if let Some(open) = before.rfind(" (")
        && !before[open..].contains(')')
        && let Some(close) = after.find(')')
    {
        return Some(open..at + close + 1);
    }
    if let Some(clause_start) = ["; ", ", or ", ". "].into_iter().filter_map(|separator| before.rfind(separator)).max() {
        let sentence_end = at + after.find(". ").unwrap_or(after.len());
        return Some(clause_start..sentence_end);
    }
    // Without its option, the command would be another one.
    if before.contains("`cairn ") {
        return None;
    }
    // The option is part of the cause, so only its `--` is removed and its name stays as a word.
    Some(at..at + 2)
}

/// The offset of the first command-line option in a text. Text in double quotes is skipped, because it is the user's own.
fn first_option(text: &str) -> Option<usize> {
    text.match_indices("--").map(|(at, _)| at).find(|&at| {
        let before = &text[..at];
        let starts_word = before.is_empty() || before.ends_with([' ', '`', '(']);
        let has_name = text[at + 2..].starts_with(|next: char| next.is_ascii_lowercase());
        starts_word && has_name && before.matches('"').count().is_multiple_of(2)
    })
}

/// Runs a read and its conditional change, and repeats both if another change came between them.
pub async fn atomically<Attempt: Future<Output = Outcome>>(attempt: impl Fn() -> Attempt) -> Outcome {
    let outcome = cairn_admin_client::repeat_while(Problem::is_failed_precondition, || Box::pin(attempt())).await;
    outcome.map_err(|problem| if problem.is_failed_precondition() { Problem::outdated_form() } else { problem })
}

/// Turns a 404 into `None`.
pub fn optional<T>(outcome: Outcome<T>) -> Outcome<Option<T>> {
    match outcome {
        Err(problem) if problem.status == StatusCode::NOT_FOUND => Ok(None),
        outcome => outcome.map(Some),
    }
}

/// Builds the response. `shared` holds the values that every page of the session has.
pub fn respond(outcome: Outcome, shared: &minijinja::Value, tenant: Option<&str>, is_page: bool) -> HttpResponse {
    let problem = match outcome.and_then(|reply| render(reply, shared)) {
        Ok(response) => return response,
        Err(problem) => problem,
    };
    let status = problem.status;
    let values = problem.describe_to(&shared.get_attr("viewer").unwrap_or_default(), tenant);
    let mut response = if is_page && let Ok(page) = templates::render("error.html", &values.erased(), shared) {
        html(page)
    } else {
        connections::json(status, &values)
    };
    *response.status_mut() = status;
    response
}

fn render(reply: Reply, shared: &minijinja::Value) -> Outcome<HttpResponse> {
    Ok(match reply {
        Reply::Page(name, values) => html(templates::render(name, &values, shared)?),
        Reply::Refusal(name, values) => {
            let mut response = html(templates::render(name, &values, shared)?);
            *response.status_mut() = StatusCode::FORBIDDEN;
            response
        }
        Reply::Fragment(name, values) => {
            connections::json(StatusCode::OK, &json!({ "html": templates::render(name, &values, shared)? }))
        }
        Reply::Json(value) => connections::json(StatusCode::OK, &value),
        Reply::Raw(response) => response,
    })
}

fn html(text: String) -> HttpResponse {
    with_type("text/html; charset=utf-8", text)
}

pub fn with_type(content_type: &str, body: impl Into<Body>) -> HttpResponse {
    let mut response = HttpResponse::new(body.into());
    set(&mut response, CONTENT_TYPE, content_type);
    response
}

/// Sets a header. A value with a control character is left out.
pub fn set(response: &mut HttpResponse, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
        response.headers_mut().insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_may_have_any_text_but_a_control_character() {
        let mut response = HttpResponse::new(String::new().into());
        set(&mut response, CONTENT_TYPE, "text/plain; name=Zürich");
        set(&mut response, CONTENT_TYPE, "text/html\r\n");
        assert_eq!(response.headers()[CONTENT_TYPE].as_bytes(), "text/plain; name=Zürich".as_bytes());
    }

    #[test]
    fn a_message_keeps_its_cause_and_loses_its_options() {
        for (message, shown) in [
            ("taken; choose a new one with --as. Nothing was restored.", "taken; enter a new one. Nothing was restored."),
            ("It has keys. `--with-keys` revokes them.", "It has keys. Delete them first."),
            ("it uses a (--domain or --public-url); choose another", "it uses a; choose another"),
            ("Too few. Add some, or repeat with --force. Nothing was changed", "Too few. Add some. Nothing was changed"),
            ("It is blocked. Run `cairn admin unblock --tenant a --bucket b`.", "It is blocked"),
            ("run `cairn admin loss accept --apply` first", "run `cairn admin loss accept --apply` first"),
            ("it needs --region", "it needs region"),
            ("Cannot use \"a --b\" in photos--old", "Cannot use \"a --b\" in photos--old"),
        ] {
            assert_eq!(without_options(message), shown);
        }
    }
}
