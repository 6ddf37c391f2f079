//! The Security Token Service on the S3 endpoint (ADR 27, ADR 37).
//!
//! Requests and responses follow the AWS Query protocol of the STS API reference, version 2011-06-15. Temporary credentials never
//! have more permissions than their parent key or role (A4).

mod issuer;
mod key_set;
mod parameters;
mod xml;

use std::sync::Arc;

use bytes::Bytes;
use cairn_store::api::{AccessKey, NewSession};
use cairn_types::records::RoleRecord;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, TRANSFER_ENCODING};
use http::{Method, request::Parts};

pub use self::issuer::{Claims, Issuer};
pub use self::key_set::{IssuerConfig, Url as IssuerUrl};
use self::parameters::{Action, GET_SESSION_TOKEN, OWN_ROLE, SessionParameters};
pub(crate) use self::parameters::{Remaining, invalid};
pub(crate) use self::xml::{NAMESPACE, error_response, result};
use crate::auth::{self, PayloadMode};
use crate::body::{Expectations, Inbound, VerifiedBody};
use crate::checksum::headers::DeclaredDigests;
use crate::error::{S3Error, S3Result, code};
use crate::http::admission::{Party, RequestPermit};
use crate::http::query::Query;
use crate::http::request_id::RequestId;
use crate::http::response::S3Response;
use crate::http::shared::Shared;
use crate::iam;
use crate::observe::{OperationLabel, RequestInfo};

/// The size limit of a request body. It fits a token of 20,000 characters and a percent-encoded session policy.
const BODY_BYTES_MAX: usize = 40 << 10;

/// Whether a request that names no bucket in its host is for STS or IAM. S3 has no such requests.
pub(crate) fn is_request(parts: &Parts, query: &Query<'_>) -> bool {
    let has_form = || {
        let media_type = parts.headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
        media_type.is_some_and(|media_type| media_type.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded"))
    };
    parts.uri.path() == "/"
        && match parts.method {
            Method::GET => query.has("Action"),
            Method::POST => query.has("Action") || has_form(),
            _ => false,
        }
}

/// A request to STS or IAM that is not authenticated yet.
pub(crate) struct Incoming<'a> {
    pub shared: &'a Shared,
    pub request: &'a auth::Request<'a>,
    pub inbound: &'a mut Inbound,
    pub permit: &'a RequestPermit,
    pub info: &'a mut RequestInfo,
    pub request_id: RequestId,
}

/// Authenticates and executes a request.
pub(crate) async fn run(mut call: Incoming<'_>) -> S3Result<S3Response> {
    let query = call.request.query;
    let headers = call.request.headers;
    let service = auth::claimed_service(query, headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok()));
    let is_signed_for_iam = service == Some("iam");
    let is_signed_for_sts = service == Some("sts");
    call.info.operation = Some(if is_signed_for_iam { OperationLabel::Iam } else { OperationLabel::Sts });
    let body = call.read_body(if is_signed_for_iam { iam::BODY_BYTES_MAX } else { BODY_BYTES_MAX }).await?;
    let form = parameters::parse_form(&body)?;
    let is_for_iam = match form.get("Version").or(query.get("Version")) {
        Some(version) => version == iam::VERSION && !is_signed_for_sts,
        None => is_signed_for_iam,
    };
    if is_for_iam {
        call.info.operation = Some(OperationLabel::Iam);
        let key = call.authenticate("iam", &body).await?;
        return iam::run(&mut call, &key, &form).await;
    }
    match parameters::parse(call.request.query, &form)? {
        Action::GetCallerIdentity => {
            let key = call.authenticate("sts", &body).await?;
            call.admit(&key).await?;
            Ok(xml::caller_identity(&key, call.request_id))
        }
        Action::GetFederationToken(session) => {
            let key = call.authenticate_parent(&body).await?;
            call.issue("GetFederationToken", key, &session, None).await
        }
        Action::GetSessionToken(session) => {
            let key = call.authenticate_parent(&body).await?;
            call.issue(GET_SESSION_TOKEN, key, &session, None).await
        }
        Action::AssumeRole { role_arn, session } => {
            let key = call.authenticate_parent(&body).await?;
            check_own_role(role_arn)?;
            call.issue("AssumeRole", key, &session, None).await
        }
        Action::AssumeRoleWithWebIdentity { role_arn, token, session } => {
            // The token is verified first, so that a client without a valid token learns nothing about roles.
            let claims = issuer::verify(&call.shared.config.oidc_issuers, token, &*call.shared.clock).await?;
            let role = call.trusting_role(role_arn, &claims).await?;
            call.identify(&role).await?;
            call.admit(&role).await?;
            call.issue("AssumeRoleWithWebIdentity", role, &session, Some(&claims)).await
        }
    }
}

/// `AssumeRole` returns a session of the caller's own key. Any other role is refused and not ignored, because the caller may
/// expect it to have fewer permissions.
fn check_own_role(role_arn: Option<&str>) -> S3Result<()> {
    let denied = |message: String| Err(S3Error::with_message(&code::ACCESS_DENIED, message));
    if role_arn.is_some_and(|arn| parameters::split_role_arn(arn).is_none_or(|(_, name)| name != OWN_ROLE)) {
        return denied(format!(
            "An access key can assume only its own permissions, narrowed by a session policy. Use the RoleArn \
             arn:aws:iam::default:role/{OWN_ROLE}. Other roles need AssumeRoleWithWebIdentity."
        ));
    }
    Ok(())
}

fn trusts(role: &RoleRecord, claims: &Claims) -> bool {
    role.issuer == claims.issuer
        && role.subjects.contains(&claims.subject)
        && role.claims.iter().all(|(name, value)| claims.has(name, value))
}

impl Incoming<'_> {
    fn now_seconds(&self) -> u64 {
        self.shared.clock.wall().as_secs()
    }

    /// Reads the body before authentication, because the signature covers its hash and no header declares that.
    async fn read_body(&mut self, bytes_max: usize) -> S3Result<Bytes> {
        let shared = self.shared;
        let headers = self.request.headers;
        let length = match headers.get(CONTENT_LENGTH) {
            None if !headers.contains_key(TRANSFER_ENCODING) => Some(0),
            length => length.and_then(|length| length.to_str().ok()?.parse().ok()),
        };
        let limits = &shared.config.limits;
        let expectations = Expectations {
            payload: PayloadMode::Unsigned,
            chunk_signer: None,
            length: length.ok_or_else(|| S3Error::new(&code::MISSING_CONTENT_LENGTH))?,
            length_min: None,
            declared: DeclaredDigests::default(),
            wants_etag: false,
            default_checksum: None,
            idle_timeout: limits.body_idle_timeout,
        };
        // As for a POST form, a client without credentials must not hold many permits by stalling.
        let permit = shared.unauthenticated_forms.admit(self.permit.source().into(), 0).await;
        let _permit = permit.map_err(|refused| shared.slow_down(refused))?;
        let mut body = VerifiedBody::new(self.inbound, expectations);
        let read = tokio::time::timeout(limits.header_timeout, body.read_all(bytes_max)).await;
        read.map_err(|_| S3Error::new(&code::REQUEST_TIMEOUT))?
    }

    async fn authenticate(&mut self, service: &str, body: &[u8]) -> S3Result<Arc<AccessKey>> {
        let now = self.now_seconds();
        let key = auth::authenticate_sts(&*self.shared.store, self.request, service, body, now).await?;
        self.identify(&key).await?;
        Ok(key)
    }

    /// Makes the request count against the share of the key's tenant (M2).
    async fn identify(&mut self, key: &Arc<AccessKey>) -> S3Result<()> {
        self.info.key = Some(Arc::clone(key));
        let is_write = self.request.method != Method::GET.as_str();
        self.permit.assign(Party::Tenant(key.tenant), is_write).await.map_err(|refused| self.shared.slow_down(refused))
    }

    /// Applies the tenant's suspension (M4) and its limit on requests (M2) before the request is decided. Errors: `Throttling`.
    pub(crate) async fn admit(&mut self, key: &AccessKey) -> S3Result<()> {
        // The request is not treated as a change here. If the tenant is read-only, the store itself refuses each change that
        // would give access.
        let is_change = false;
        self.shared.check_suspension(key.tenant, is_change).await?;
        let charged = self.info.bill.charge_key(self.shared, Some(key), None).await;
        if self.info.bill.is_refused { Err(S3Error::new(&code::THROTTLING)) } else { charged }
    }

    /// Authenticates a request for temporary credentials. Temporary credentials may not sign it, because the new session
    /// would escape their policy and their expiry.
    async fn authenticate_parent(&mut self, body: &[u8]) -> S3Result<Arc<AccessKey>> {
        let key = self.authenticate("sts", body).await?;
        self.admit(&key).await?;
        if key.session.is_some() {
            let message = "Temporary credentials cannot get others. Sign the request with an access key.";
            return Err(S3Error::with_message(&code::ACCESS_DENIED, message));
        }
        Ok(key)
    }

    /// Returns the role if it trusts the token. A missing role causes the same error as a role that does not trust it.
    async fn trusting_role(&mut self, role_arn: &str, claims: &Claims) -> S3Result<Arc<AccessKey>> {
        let (tenant, name) = parameters::split_role_arn(role_arn)
            .ok_or_else(|| parameters::invalid("RoleArn must have the form arn:aws:iam::TENANT:role/NAME."))?;
        let credentials = self.shared.store.credentials();
        let role = credentials.role(tenant, name).await?;
        let role = role.filter(|key| key.role.as_deref().is_some_and(|role| trusts(role, claims))).ok_or_else(|| {
            let message = format!(
                "Not authorized to perform sts:AssumeRoleWithWebIdentity: {role_arn} does not exist, or does not trust this token \
                 of the subject {}.",
                claims.subject
            );
            S3Error::with_message(&code::ACCESS_DENIED, message)
        })?;
        credentials.record_use(&role, auth::wall_time(self.now_seconds()));
        Ok(role)
    }

    async fn issue(
        &mut self,
        action: &str,
        parent: Arc<AccessKey>,
        session: &SessionParameters<'_>,
        claims: Option<&Claims>,
    ) -> S3Result<S3Response> {
        session.check_policy()?;
        let request = NewSession {
            parent: Arc::clone(&parent),
            name: session.name.to_owned(),
            policy: session.policy.map(str::to_owned),
            tags: session.tags.clone(),
            is_federated: session.is_federated,
            lifetime: session.lifetime,
            now: auth::wall_time(self.now_seconds()),
        };
        let issued = self.shared.store.credentials().issue(request).await?;
        tracing::info!(
            request_id = self.request_id.as_str(),
            access_key_id = &*parent.access_key_id,
            role = parent.role.as_ref().map(|role| role.name.as_str()),
            subject = claims.map(|claims| claims.subject.as_str()),
            session = session.name,
            source_identity = session.source_identity,
            tags = (!session.tags.is_empty()).then(|| tracing::field::debug(&session.tags)),
            temporary_id = issued.access_key_id,
            "issued temporary credentials"
        );
        Ok(xml::credentials(action, &parent, session, &issued, claims, self.request_id))
    }
}

/// Fuzzes the parameters of a request, a web identity token and a key set.
#[cfg(any(test, feature = "fuzz"))]
pub(crate) fn fuzz(data: &[u8]) {
    let query = Query::default();
    if let Ok(form) = parameters::parse_form(data)
        && let Ok(
            Action::GetFederationToken(session)
            | Action::AssumeRole { session, .. }
            | Action::AssumeRoleWithWebIdentity { session, .. },
        ) = parameters::parse(&query, &form)
    {
        assert!(session.name.is_ascii() && session.policy != Some(""));
        let _ = session.check_policy();
    }
    let _ = issuer::unverified(&String::from_utf8_lossy(data));
    let _ = key_set::parse(data);
}
