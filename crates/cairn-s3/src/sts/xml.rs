//! Writes the responses and errors of STS. IAM has the same envelope.

use cairn_store::api::{AccessKey, TemporaryCredentials};
use http::HeaderValue;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName};

use super::issuer::Claims;
use super::parameters::{GET_SESSION_TOKEN, OWN_ROLE, SessionParameters};
use crate::auth::encode_session_token;
use crate::error::{S3Error, code};
use crate::http::request_id::RequestId;
use crate::http::response::{self, S3Response};
use crate::text::date;
use crate::xml::writer::XmlWriter;

pub(crate) const NAMESPACE: &str = "https://sts.amazonaws.com/doc/2011-06-15/";

fn document(namespace: &str, root: &str, request_id: RequestId, content: impl FnOnce(&mut XmlWriter)) -> S3Response {
    let mut writer = XmlWriter::new(1024);
    writer.open(&format!("{root} xmlns=\"{namespace}\""));
    content(&mut writer);
    writer.close(root);
    let mut response = response::xml(writer);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/xml"));
    // A response to a GET may hold credentials, and a caching proxy may be in front of the gateway.
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response::set(headers, HeaderName::from_static("x-amzn-requestid"), request_id.as_str().to_owned());
    response
}

pub(crate) fn result(namespace: &str, action: &str, request_id: RequestId, content: impl FnOnce(&mut XmlWriter)) -> S3Response {
    document(namespace, &format!("{action}Response"), request_id, |writer| {
        let name = format!("{action}Result");
        writer.open(&name);
        content(writer);
        writer.close(&name);
        writer.open("ResponseMetadata");
        writer.text("RequestId", request_id.as_str());
        writer.close("ResponseMetadata");
    })
}

struct CallerIdentity {
    arn: String,
    id: String,
}

/// Returns the ARN and the ID of a key, or of its session with this name.
fn identity(key: &AccessKey, session: Option<&str>, is_federated: bool) -> CallerIdentity {
    let account = key.account.number();
    let own = &*key.access_key_id;
    let (id, path, name) = key.user.as_ref().map_or((own, "/", own), |user| (&user.id, &user.path, &user.name));
    let Some(session) = session else {
        return CallerIdentity { arn: format!("arn:aws:iam::{account}:user{path}{name}"), id: id.to_owned() };
    };
    if is_federated {
        return CallerIdentity {
            arn: format!("arn:aws:sts::{account}:federated-user/{session}"),
            id: format!("{account}:{session}"),
        };
    }
    let role = key.role.as_ref().map_or(OWN_ROLE, |role| &role.name);
    CallerIdentity { arn: format!("arn:aws:sts::{account}:assumed-role/{role}/{session}"), id: format!("{id}:{session}") }
}

pub(super) fn caller_identity(key: &AccessKey, request_id: RequestId) -> S3Response {
    let session = key.session.as_deref().filter(|session| !session.keeps_identity());
    let CallerIdentity { arn, id } =
        identity(key, session.map(|session| session.name.as_str()), session.is_some_and(|session| session.is_federated));
    result(NAMESPACE, "GetCallerIdentity", request_id, |writer| {
        writer.text("Arn", &arn);
        writer.text("UserId", &id);
        writer.value("Account", key.account.number());
    })
}

pub(super) fn credentials(
    action: &str,
    parent: &AccessKey,
    session: &SessionParameters<'_>,
    issued: &TemporaryCredentials,
    claims: Option<&Claims>,
    request_id: RequestId,
) -> S3Response {
    let CallerIdentity { arn, id } = identity(parent, Some(session.name), session.is_federated);
    result(NAMESPACE, action, request_id, |writer| {
        writer.open("Credentials");
        writer.text("AccessKeyId", &issued.access_key_id);
        writer.bytes("SecretAccessKey", issued.secret.expose());
        writer.text("SessionToken", &encode_session_token(&issued.token));
        writer.bytes("Expiration", &date::iso8601_whole_seconds(issued.expires.0));
        writer.close("Credentials");
        if action != GET_SESSION_TOKEN {
            let (user, user_id) =
                if session.is_federated { ("FederatedUser", "FederatedUserId") } else { ("AssumedRoleUser", "AssumedRoleId") };
            writer.open(user);
            writer.text("Arn", &arn);
            writer.text(user_id, &id);
            writer.close(user);
        }
        writer.optional("SourceIdentity", session.source_identity);
        if let Some(claims) = claims {
            writer.text("SubjectFromWebIdentityToken", &claims.subject);
            writer.text("Provider", &claims.issuer);
            writer.text("Audience", &claims.audience);
        }
    })
}

/// Converts an error to a response. The errors of authentication get the codes that STS has for them.
pub(crate) fn error_response(namespace: &str, error: &S3Error, request_id: RequestId) -> S3Response {
    let translated = match error.code().name {
        "InvalidAccessKeyId" | "InvalidToken" => Some(&code::INVALID_CLIENT_TOKEN_ID),
        "ExpiredToken" => Some(&code::EXPIRED_SECURITY_TOKEN),
        _ => None,
    };
    let code = translated.unwrap_or(error.code());
    let mut response = document(namespace, "ErrorResponse", request_id, |writer| {
        writer.open("Error");
        writer.text("Type", if code.status.is_server_error() { "Receiver" } else { "Sender" });
        writer.text("Code", code.name);
        writer.excerpt("Message", translated.map_or(error.message(), |code| code.message));
        writer.close("Error");
        writer.text("RequestId", request_id.as_str());
    });
    *response.status_mut() = code.status;
    response
}
