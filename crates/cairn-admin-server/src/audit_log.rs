//! The audit log: one event per mutation, with the caller, each input and the outcome as separate fields.
//!
//! Only the inputs listed here are logged, so a secret in a request cannot reach the log (invariant 7). Text is logged as a
//! string value, which both log formats escape, so a name cannot forge a line.

use cairn_admin_api::{BODY_BYTES_MAX, Inputs, Operation};
use cairn_types::AUDIT_LOG;
use serde_json::{Map, Value};
use tracing::{Level, field};

use crate::ApiError;
use crate::caller::{Caller, Credential};

/// A mutation that is about to run.
pub struct AuditEntry {
    caller: Caller,
    operation: String,
    action: &'static str,
    /// The path, query and body merged into one object.
    inputs: Value,
}

/// The fields that identify a caller.
#[derive(Default)]
struct CallerFields<'a> {
    uid: Option<u32>,
    pid: Option<i32>,
    from: Option<String>,
    token: Option<&'a str>,
    certificate: Option<&'a str>,
    person: Option<&'a str>,
}

impl<'a> CallerFields<'a> {
    fn of(caller: &'a Caller) -> Self {
        let (from, credential) = match caller {
            Caller::Local { uid, pid } => return Self { uid: Some(*uid), pid: *pid, ..Self::default() },
            Caller::Network { from, credential } => (Some(from.to_string()), credential),
        };
        match credential {
            Credential::Token(name) => Self { from, token: Some(name), ..Self::default() },
            Credential::Certificate(shown) => Self { from, certificate: Some(&shown.fingerprint), ..Self::default() },
            Credential::Person { id, .. } => Self { from, person: Some(id), ..Self::default() },
        }
    }
}

/// Logs a request that exceeds its caller's authority.
pub fn log_refusal(caller: &Caller, operation: &str, error: &ApiError) {
    let CallerFields { from, token, person, .. } = CallerFields::of(caller);
    tracing::warn!(target: AUDIT_LOG, from, token, person, operation, error = error.message.as_str(), "administration: forbidden");
}

/// Declares the log field of each input, given as a JSON pointer into [`AuditEntry::inputs`].
macro_rules! logged_inputs {
    ($($field:ident = $pointer:literal),* $(,)?) => {
        #[cfg(test)]
        const POINTERS: &[&str] = &[$($pointer),*];

        impl AuditEntry {
            fn emit(&self, error: Option<&ApiError>) {
                let Self { caller, operation, action, inputs } = self;
                let CallerFields { uid, pid, from, token, certificate, person } = CallerFields::of(caller);
                $(let $field = inputs.pointer($pointer).and_then(log_value);)*
                let (status, error) = error.map(|error| (error.status().as_u16(), error.message.as_str())).unzip();
                if error.is_none() {
                    tracing::event!(
                        target: AUDIT_LOG, Level::INFO, uid, pid, from, token, certificate, person, operation, action, $($field,)*
                        "administration: done"
                    );
                } else {
                    tracing::event!(
                        target: AUDIT_LOG, Level::WARN, uid, pid, from, token, certificate, person, operation, action, $($field,)*
                        status, error, "administration: not done"
                    );
                }
            }
        }
    };
}

logged_inputs! {
    zone = "/zone",
    job = "/job",
    tenant = "/tenant",
    account = "/account",
    bucket = "/bucket",
    trash_id = "/trashId",
    access_key_id = "/accessKeyId",
    grants = "/grants",
    own_buckets = "/ownBuckets",
    prefix = "/scope/prefix",
    no_delete = "/scope/noDelete",
    allow_delete = "/scope/allowDelete",
    key_policy = "/scope/policy",
    expires = "/expires",
    dry_run = "/dryRun",
    root_user = "/rootUser",
    sync = "/sync",
    source = "/source",
    user = "/user",
    manage_users = "/manageUsers",
    enabled = "/state",
    entity = "/entity",
    new_name = "/newName",
    join = "/join",
    leave = "/leave",
    attach = "/attach",
    detach = "/detach",
    inline = "/inline",
    default_version = "/defaultVersion",
    with_keys = "/withKeys",
    removed_person = "/personId",
    role = "/role",
    issuer = "/issuer",
    subjects = "/subjects",
    claims = "/claims",
    description = "/description",
    managed_by = "/managedBy/kind",
    manager_namespace = "/managedBy/namespace",
    manager_name = "/managedBy/name",
    manager_bucket = "/managedBy/bucket",
    manager_user = "/managedBy/user",
    expires_in_seconds = "/seconds",
    identity = "/uid",
    reuse_name = "/reuseName",
    created = "/created",
    versioning = "/enabled",
    max_buckets = "/buckets",
    max_objects = "/objects",
    max_bytes = "/bytes",
    retention_mode = "/defaultRetention/mode",
    retention_days = "/defaultRetention/days",
    incarnation = "/life",
    confirm = "/confirm",
    volumes = "/volumes",
    lost_servers = "/lostServers",
    database = "/database",
    generation = "/generation",
    timeline = "/unattested",
    accept_incomplete_restore = "/acceptIncompleteRestore",
    accept_unreconciled_names = "/acceptUnreconciledNames",
    bytes_per_second = "/bytesPerSecond",
    actions_per_second = "/actionsPerSecond",
    requests_per_second = "/requestsPerSecond",
    state = "/state",
    settle_seconds = "/settleSeconds",
    configuration = "/configuration",
    directory = "/directory",
    hold_seconds = "/holdSeconds",
    keep_seconds = "/keepSeconds",
    schedule = "/schedule",
    service = "/service/url",
    take_over = "/takeOver",
    to_tenant = "/toTenant",
    to_bucket = "/toBucket",
    kind = "/kind",
    document = "/document",
    manifest_field = "/field",
    manifest_entry = "/entry",
    manifest_users = "/users",
    prefixes = "/prefixes",
    domain = "/domain",
    website = "/website",
    block_public_acls = "/blockPublicAcls",
    ignore_public_acls = "/ignorePublicAcls",
    block_public_policy = "/blockPublicPolicy",
    restrict_public_buckets = "/restrictPublicBuckets",
    encrypt_new_objects = "/encryptNewObjects",
    kms_key = "/kmsKey",
    vault_address = "/vaultAddress",
    vault_namespace = "/namespace",
    transit_mount = "/transitMount",
    transit_key = "/transitKey",
    remote = "/remote",
    url = "/s3",
    region = "/region",
    ca = "/ca",
    replace = "/replace",
    if_missing = "/ifMissing",
    webhook = "/webhook",
    events_per_request = "/eventsPerRequest",
    brokers = "/kafka/brokers",
    topic = "/kafka/topic",
    allow = "/allow",
    disallow = "/disallow",
    virtual_hosted = "/virtualHosted",
    new_brokers = "/brokers",
    backlog_limit = "/backlogLimit",
    to = "/to",
    key_prefix = "/prefix",
    apply = "/apply",
    restart = "/restart",
    omit_tags = "/omitTags",
    every_seconds = "/everySeconds",
    sequence = "/sequence",
    read_per_million = "/readPerMillion",
    after = "/after",
    import = "/import",
    ignore_etags = "/ignoreEtags",
    force = "/force",
    purge = "/purge",
    object_key = "/key",
    server = "/server",
    cancel = "/cancel",
    layout = "/layout",
    accept_shared_disks = "/acceptSharedDisks",
    accept_unhealthy_zones = "/acceptUnhealthyZones",
    accept_data_loss = "/acceptDataLoss",
    max_retention_days = "/days",
    grace_seconds = "/graceSeconds",
    period_seconds = "/periodSeconds",
    overlap_seconds = "/overlapSeconds",
    noncurrent_versions = "/noncurrentVersions",
    uploads = "/uploads",
    lift_locks = "/liftLocks",
    read_only = "/readOnly",
}

impl AuditEntry {
    /// Captures the caller and the inputs of a request.
    pub fn new(operation: &Operation, action: &'static str, caller: Caller, Inputs { path, query, body }: Inputs) -> Self {
        // The collection is the path's segment after the API version, such as `buckets`.
        let collection = operation.path.split('/').nth(2).unwrap_or_default();
        let mut inputs = Map::new();
        for (name, value) in [path, query, serde_json::from_value(body).unwrap_or_default()].into_iter().flatten() {
            inputs.insert(logged_name(collection, &name).to_owned(), value);
        }
        // These maps are logged as JSON text, because any other object is formatted as a grant.
        for name in ["claims", "inline"] {
            if let Some(map) = inputs.get_mut(name) {
                *map = map.to_string().into();
            }
        }
        redact_urls(&mut inputs);
        let mut action = action;
        // Of the credentials in a request, only the access key ID is logged.
        if let Some(mut credentials) = inputs.remove("credentials").filter(Value::is_object) {
            inputs.insert("accessKeyId".to_owned(), credentials["accessKeyId"].take());
            if collection == "keys" {
                action = "import a key";
            }
        }
        Self { caller, operation: operation.id(), action, inputs: inputs.into() }
    }

    /// Logs the mutation with its outcome. A successful `outcome` holds the access key ID from the response, if there is one.
    pub fn log(mut self, outcome: Result<Option<Value>, &ApiError>) {
        if let Ok(Some(id)) = &outcome {
            self.inputs["accessKeyId"] = id.clone();
        }
        self.emit(outcome.err());
    }
}

/// The key of an input in [`AuditEntry::inputs`]. `name` and `id` mean something else in each collection.
fn logged_name<'a>(collection: &str, name: &'a str) -> &'a str {
    match (collection, name) {
        ("zones", "name") => "zone",
        ("jobs", "name") => "job",
        ("tenants", "name") => "tenant",
        ("kms-keys", "name") => "kmsKey",
        ("remotes", "name") => "remote",
        ("imports", "id") => "import",
        ("roles", "name") => "role",
        ("iam", "name") => "newName",
        ("iam" | "keys", "enabled") => "state",
        ("accounts", "name" | "id") => "account",
        ("buckets" | "declared-buckets" | "trash", "name") => "bucket",
        ("trash", "id") => "trashId",
        _ => name,
    }
}

/// Removes the parts of URLs that can hold a secret.
fn redact_urls(inputs: &mut Map<String, Value>) {
    // The API rejects a URL with a password, but rejected requests are logged too.
    for (name, pointer) in [("s3", ""), ("vaultAddress", ""), ("service", "/url")] {
        if let Some(url) = inputs.get_mut(name).and_then(|input| input.pointer_mut(pointer))
            && url.as_str().is_some_and(|text| text.contains(['@', '?']))
        {
            *url = "(invalid)".into();
        }
    }
    // Only the host of a webhook is logged, because its path and its query can hold a token.
    if let Some(url) = inputs.get_mut("webhook").filter(|url| url.is_string()) {
        let uri = url.as_str().and_then(|url| url.parse::<http::Uri>().ok());
        *url = uri.as_ref().and_then(http::Uri::host).unwrap_or("(invalid)").into();
    }
}

/// Keeps numbers and booleans typed, so that JSON logs do not quote them.
fn log_value(value: &Value) -> Option<Box<dyn field::Value>> {
    match value {
        Value::Null => None,
        Value::Bool(flag) => Some(Box::new(*flag)),
        Value::Number(number) if number.is_u64() => Some(Box::new(number.as_u64()?)),
        Value::Number(number) => Some(Box::new(number.as_i64()?)),
        other => Some(Box::new(truncated(text(other)))),
    }
}

/// Cuts a logged value to [`BODY_BYTES_MAX`]. Only a document, or a list in a refused request, can exceed that limit.
fn truncated(text: String) -> String {
    if text.len() <= BODY_BYTES_MAX {
        return text;
    }
    let end = text.floor_char_boundary(BODY_BYTES_MAX);
    format!("{}… ({} bytes)", &text[..end], text.len())
}

/// Formats a list as `a,b` and a grant as `bucket:photos:read` or `tenant:administer`.
fn text(value: &Value) -> String {
    let joined = |parts: Vec<&Value>, separator| parts.into_iter().map(text).collect::<Vec<_>>().join(separator);
    match value {
        Value::String(string) => string.clone(),
        Value::Array(items) => joined(items.iter().collect(), ","),
        Value::Object(grant) => {
            joined(["scope", "tenant", "bucket", "access"].iter().filter_map(|name| grant.get(*name)).collect(), ":")
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new request field must be added to `logged_inputs!`, or listed here if it is secret.
    #[test]
    fn every_input_of_a_mutation_has_a_log_field() {
        let document = Value::from(crate::openapi_document());
        let mut inputs = Vec::new();
        for methods in document["paths"].as_object().unwrap().values() {
            for operation in ["post", "delete"].iter().filter_map(|method| methods.get(method)) {
                // A query with a body is not a mutation.
                if ["previewLifecycle", "traceRequests", "checkBucketSettings", "checkDeclaredKey", "findIssuedKeys"]
                    .iter()
                    .any(|id| operation["operationId"] == *id)
                {
                    continue;
                }
                let parameters = operation["parameters"].as_array().into_iter().flatten().filter(|it| it["in"] != "header");
                inputs.extend(parameters.map(|parameter| parameter["name"].as_str().unwrap()));
                if let Some(body) = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].as_str() {
                    let properties = document.pointer(&body[1..]).unwrap()["properties"].as_object();
                    inputs.extend(properties.into_iter().flatten().map(|(name, _)| name.as_str()));
                }
            }
        }
        assert!(inputs.len() > 40, "{inputs:?}");
        for input in
            inputs.into_iter().filter(|input| !["name", "id", "credentials", "export", "secret", "token"].contains(input))
        {
            assert!(POINTERS.iter().any(|pointer| pointer.split('/').nth(1) == Some(input)), "{input} is not logged");
        }
    }
}
