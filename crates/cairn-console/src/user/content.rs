//! Sends an object's data to the browser, in a form that cannot run there (K5).

use axum::body::Body;
use cairn_admin_api::encode;
use cairn_s3_wire::client;
use http::Method;
use http::header::{ACCEPT_RANGES, CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_RANGE, CONTENT_SECURITY_POLICY};

use super::{InBucket, folder};
use crate::reply::{self, Outcome, Reply};

/// The only types that a response can have, with their file extensions. An SVG runs no script in an `img` element.
const MEDIA: [(&str, &[&str]); 11] = [
    ("image/avif", &["avif"]),
    ("image/gif", &["gif"]),
    ("image/jpeg", &["jpg", "jpeg"]),
    ("image/png", &["png"]),
    ("image/svg+xml", &["svg"]),
    ("image/webp", &["webp"]),
    ("video/mp4", &["mp4", "m4v", "mov"]),
    ("video/webm", &["webm"]),
    ("audio/mpeg", &["mp3"]),
    ("audio/ogg", &["ogg", "opus"]),
    ("audio/wav", &["wav"]),
];

/// The type under which an object can be previewed. Many clients store no type, so the extension counts too.
pub fn media_type(stored: Option<&str>, key: &str) -> Option<&'static str> {
    let stored = stored.and_then(|stored| stored.split(';').next()).unwrap_or_default().trim();
    let extension = key.rsplit_once('.').unwrap_or_default().1.to_ascii_lowercase();
    let by_type = MEDIA.iter().find(|(name, _)| name.eq_ignore_ascii_case(stored));
    by_type.or_else(|| MEDIA.iter().find(|(_, extensions)| extensions.contains(&extension.as_str()))).map(|(name, _)| *name)
}

pub async fn download(bucket: &InBucket<'_>) -> Outcome {
    let key = bucket.fields.exact("key");
    let (head, body) = bucket.version(Method::GET)?.header("range", bucket.user.visit.header("range")).send().await?.into_parts();
    let content_type = media_type(client::header(&head.headers, "content-type"), key).unwrap_or("application/octet-stream");
    let mut response = reply::with_type(content_type, Body::new(body));
    *response.status_mut() = head.status;
    for name in [ACCEPT_RANGES, CONTENT_LENGTH, CONTENT_RANGE] {
        if let Some(value) = head.headers.get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    reply::set(&mut response, CONTENT_DISPOSITION, &format!("attachment; filename*=UTF-8''{}", encode(folder::split(key).1)));
    reply::set(&mut response, CONTENT_SECURITY_POLICY, "sandbox; default-src 'none'; frame-ancestors 'none'");
    Ok(Reply::Raw(response))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_type_is_never_passed_on() {
        assert_eq!(media_type(Some("Image/PNG; x=1, text/html"), "a"), Some("image/png"));
        assert_eq!(media_type(Some("text/html"), "a.JPG"), Some("image/jpeg"));
        for stored in ["text/html", "text/javascript", "text/css", "image/png, text/html", "application/pdf"] {
            assert_eq!(media_type(Some(stored), "png"), None, "{stored}");
        }
    }
}
