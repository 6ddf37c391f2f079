//! Formats a record as lines of 27 fields (AWS, "Amazon S3 server access log format").
//!
//! Every text that a client can choose is percent-encoded and cut to a fixed length. A line is therefore printable ASCII, and has
//! quotes only around its fields.

use std::io::Write as _;

use cairn_store::api::Bucket;
use cairn_store::log_gaps::Gap;
use cairn_store::requests::{Caller, CopySource, Deletion, DeletionOutcome, Exchange, Origin, RequestRecord};
use cairn_types::{VersionId, WallTime};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::error::code;
use crate::text::{date, hexadecimal, percent};

/// The characters that are percent-encoded in the user agent.
const IN_QUOTES: &AsciiSet = &CONTROLS.add(b'"').add(b'\\');
/// The characters that are percent-encoded in the request target and the referrer. They include the space, because Athena's
/// regular expression for these logs ends the referrer at a space.
const IN_URL: &AsciiSet = &IN_QUOTES.add(b' ');
/// The characters that are percent-encoded in a field without quotes.
const IN_WORD: &AsciiSet = &IN_URL.add(b'[').add(b']');
/// The longest request target. It has room for the longest key.
const TARGET_BYTES_MAX: usize = 4096;
/// The longest text of the other fields, before it is encoded.
const FIELD_BYTES_MAX: usize = 256;

/// A class of clients whose denied requests share one limit on log lines. Lines that count against such a limit are *capped*.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Denied {
    /// Clients without a verified key of the tenant. Each of their requests that is not billed counts.
    Strangers,
    /// The tenant's keys.
    Keys,
}

/// Lines for one bucket.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    pub text: Vec<u8>,
    pub count: u64,
    /// The limit that these lines count against, or `None` if they are always written.
    pub denied: Option<Denied>,
}

/// The fields in which the lines of one record differ.
#[derive(Clone, Copy)]
struct Line<'a> {
    bucket: &'a Bucket,
    /// `None` for a client that is anonymous in the bucket.
    caller: Option<&'a Caller>,
    /// The parts of the operation's name.
    operation: [&'a str; 3],
    key: Option<&'a str>,
    version_id: Option<VersionId>,
    object_size: Option<u64>,
    status: Option<u16>,
    error: Option<&'a str>,
    host: Option<&'a str>,
    /// Set in the request's own line, and not in those of its keys or its source.
    exchange: Option<&'a Exchange>,
}

/// The lines for the request's bucket: those that are always written, and those that are capped.
pub(crate) fn of_request(record: &RequestRecord, bucket: &Bucket) -> [Lines; 2] {
    let caller = record.caller_for_tenant().filter(|caller| caller.identity.is_some());
    let denied = Some(if caller.is_some() { Denied::Keys } else { Denied::Strangers });
    let mut uncapped = Lines::default();
    let mut capped = Lines { denied, ..Lines::default() };
    let exchange = record.exchange.as_ref();
    let own = Line {
        bucket,
        caller,
        operation: operation_of(record),
        key: record.key.as_deref(),
        version_id: record.version_id,
        object_size: record.object_size,
        status: exchange.map(|exchange| exchange.status),
        error: exchange.and_then(|exchange| Some(exchange.failure.as_ref()?.code)),
        host: exchange.and_then(|exchange| exchange.host.as_deref()),
        exchange,
    };
    let is_unbilled_stranger = caller.is_none() && exchange.is_some_and(|exchange| !exchange.is_billed);
    // The line of a deletion that changed the bucket is never capped.
    let mut add = |line: Line<'_>, has_changed: bool| {
        let is_capped = !has_changed && (is_unbilled_stranger || line.status == Some(403));
        line.write(record, if is_capped { &mut capped } else { &mut uncapped });
    };
    if exchange.is_some() {
        add(own, false);
    }
    // A DeleteObject request needs no line for its deletion, because the request's own line has the key.
    if record.key.is_none() {
        for deletion in &record.deletions {
            let has_changed = matches!(&deletion.outcome, DeletionOutcome::Done(deleted) if deleted.changed);
            add(own.of_deletion(record, deletion), has_changed);
        }
    }
    [uncapped, capped]
}

/// The line for the bucket that a copy reads. That bucket is not billed for the request.
pub(crate) fn of_source(record: &RequestRecord, source: &CopySource) -> Lines {
    let exchange = record.exchange.as_ref();
    let is_same_tenant = record.tenant == Some(source.bucket.tenant);
    let line = Line {
        bucket: &source.bucket,
        caller: if source.is_of_caller { record.caller.as_ref() } else { None },
        operation: ["REST", "COPY", if record.operation == "UploadPartCopy" { "PART_GET" } else { "OBJECT_GET" }],
        key: Some(&source.key),
        version_id: source.version_id,
        object_size: if record.operation == "CopyObject" { record.object_size } else { None },
        // The host of a copy can name a bucket of another tenant.
        host: if is_same_tenant { exchange.and_then(|exchange| exchange.host.as_deref()) } else { None },
        status: exchange.map(|exchange| exchange.status),
        error: exchange.and_then(|exchange| Some(exchange.failure.as_ref()?.code)),
        exchange: None,
    };
    let denied = if !source.is_of_caller {
        Some(Denied::Strangers)
    } else if line.status == Some(403) {
        Some(Denied::Keys)
    } else {
        None
    };
    let mut lines = Lines { denied, ..Lines::default() };
    line.write(record, &mut lines);
    lines
}

/// Formats one line for each loss, so that a tenant with only S3 clients learns of it (H4). The line's object size field holds
/// the number of lost lines.
pub(super) fn of_gaps(gaps: &[Gap], bucket: &Bucket) -> Vec<u8> {
    let mut lines = Lines::default();
    for gap in gaps {
        let cause = format!("{:?}", gap.cause);
        let line = Line {
            bucket,
            caller: None,
            operation: ["CAIRN", "LOST", "LINES"],
            key: None,
            version_id: None,
            object_size: Some(gap.lines),
            status: None,
            error: Some(&cause),
            host: None,
            exchange: None,
        };
        line.write(&RequestRecord { time: WallTime(gap.from_ms), ..RequestRecord::default() }, &mut lines);
    }
    lines.text
}

/// AWS's name of the operation. It follows the routing, so that no parameter can disguise a request.
fn operation_of(record: &RequestRecord) -> [&str; 3] {
    let name = record.operation;
    let method = record.exchange.as_ref().map_or("", |exchange| &exchange.method);
    let subject = ["Get", "Put", "Delete"].iter().find_map(|verb| name.strip_prefix(verb)).unwrap_or(name);
    let resource = match subject {
        _ if record.origin == Origin::Rewind => return ["CAIRN", "REWIND", "OBJECT"],
        "CopyObject" => return ["REST", "COPY", "OBJECT"],
        "UploadPartCopy" => return ["REST", "COPY", "PART"],
        "Website" => return ["WEBSITE", method, "OBJECT"],
        "Object" | "HeadObject" | "PostObject" => "OBJECT",
        "Objects" => "MULTI_OBJECT_DELETE",
        "UploadPart" => "PART",
        "CreateMultipartUpload" | "ListMultipartUploads" => "UPLOADS",
        "CompleteMultipartUpload" | "AbortMultipartUpload" | "ListParts" => "UPLOAD",
        "ListObjectVersions" => "BUCKETVERSIONS",
        "RestoreObject" => "RESTORE",
        "Preflight" => "PREFLIGHT",
        "ObjectAcl" | "BucketAcl" => "ACL",
        "ObjectAttributes" => "OBJECT_ATTRIBUTES",
        "ObjectLegalHold" => "LEGAL_HOLD",
        "ObjectLockConfiguration" => "OBJECT_LOCK_CONFIGURATION",
        "ObjectRetention" => "RETENTION",
        "ObjectTagging" => "OBJECT_TAGGING",
        "BucketCors" => "CORS",
        "BucketEncryption" => "ENCRYPTION",
        "BucketLifecycle" | "BucketLifecycleConfiguration" => "LIFECYCLE",
        "BucketLocation" => "LOCATION",
        "BucketLogging" => "LOGGING_STATUS",
        "BucketNotificationConfiguration" => "NOTIFICATION",
        "BucketOwnershipControls" => "OWNERSHIP_CONTROLS",
        "BucketPolicy" => "BUCKETPOLICY",
        "BucketPolicyStatus" => "POLICY_STATUS",
        "BucketReplication" => "REPLICATION",
        "BucketTagging" | "ListTagsForResource" | "TagResource" | "UntagResource" => "TAGGING",
        "BucketVersioning" => "VERSIONING",
        "BucketWebsite" => "WEBSITE",
        "PublicAccessBlock" => "PUBLIC_ACCESS_BLOCK",
        _ if record.key.is_some() => "OBJECT",
        _ => "BUCKET",
    };
    ["REST", method, resource]
}

fn push_text(out: &mut Vec<u8>, text: &str, bytes_max: usize, encoded: &'static AsciiSet) {
    for piece in utf8_percent_encode(&text[..text.floor_char_boundary(bytes_max)], encoded) {
        out.extend_from_slice(piece.as_bytes());
    }
}

/// Appends a space and a field without quotes.
fn push_word(out: &mut Vec<u8>, word: Option<&str>) {
    match word.filter(|word| !word.is_empty()) {
        Some(word) => {
            out.push(b' ');
            push_text(out, word, FIELD_BYTES_MAX, IN_WORD);
        }
        None => push_plain(out, None),
    }
}

/// Appends a space and a field that needs no encoding, because it is already encoded or the gateway has chosen it.
fn push_plain(out: &mut Vec<u8>, word: Option<&str>) {
    out.push(b' ');
    out.extend_from_slice(word.filter(|word| !word.is_empty()).unwrap_or("-").as_bytes());
}

/// Appends a space and an object key. The key `-` is encoded, because that text stands for no key.
fn push_key(out: &mut Vec<u8>, key: &str) {
    match &key[..key.floor_char_boundary(cairn_types::ObjectKey::LENGTH_MAX)] {
        "-" => push_plain(out, Some("%2D")),
        key => push_plain(out, Some(&*percent::encode(key, true))),
    }
}

fn push_number(out: &mut Vec<u8>, number: Option<impl itoa::Integer>) {
    let mut digits = itoa::Buffer::new();
    push_plain(out, number.map(|number| digits.format(number)));
}

fn push_quoted(out: &mut Vec<u8>, text: Option<&str>, encoded: &'static AsciiSet) {
    out.extend_from_slice(b" \"");
    push_text(out, text.filter(|text| !text.is_empty()).unwrap_or("-"), FIELD_BYTES_MAX, encoded);
    out.push(b'"');
}

impl<'a> Line<'a> {
    /// The line of one key of a bulk deletion, a lifecycle rule or a rewind.
    fn of_deletion(self, record: &RequestRecord, deletion: &'a Deletion) -> Self {
        let (status, error, version_id, adds_marker) = match &deletion.outcome {
            DeletionOutcome::Done(done) => {
                (Some(204), None, done.version_id, done.is_delete_marker && deletion.version_id.is_none())
            }
            DeletionOutcome::Failed(name) => {
                (code::named(name).map(|code| code.status.as_u16()), Some(*name), deletion.version_id, false)
            }
            DeletionOutcome::Unknown => (None, None, deletion.version_id, false),
        };
        let operation = match record.origin {
            Origin::Client => ["BATCH", "DELETE", "OBJECT"],
            Origin::Lifecycle if adds_marker => ["S3", "CREATE", "DELETEMARKER"],
            Origin::Lifecycle => ["S3", "EXPIRE", "OBJECT"],
            Origin::Rewind => self.operation,
        };
        Self { operation, key: Some(&deletion.key), version_id, object_size: None, status, error, exchange: None, ..self }
    }

    fn write(&self, record: &RequestRecord, lines: &mut Lines) {
        lines.count += 1;
        let out = &mut lines.text;
        let request = record.exchange.as_ref();
        let own = self.exchange;
        out.reserve(512);
        let owner: [u8; 64] = hexadecimal::encode(&self.bucket.owner.0);
        for piece in [&owner[..], b" ", self.bucket.name.as_str().as_bytes(), b" ", &date::common_log(record.time.0 / 1000)] {
            out.extend_from_slice(piece);
        }
        let _ = match record.client {
            Some(address) => write!(out, " {address}"),
            None => out.write_all(b" -"),
        };
        self.push_requester(record, out);
        push_plain(out, request.map(|request| request.request_id.as_str()));
        // A space precedes the operation's name, and dots join its three parts, as in `REST.GET.OBJECT`.
        for (separator, part) in b" ..".iter().copied().zip(self.operation) {
            out.push(separator);
            push_text(out, part, 32, IN_WORD);
        }
        push_key(out, self.key.unwrap_or_default());
        match own {
            Some(Exchange { method, target, protocol, .. }) => {
                out.extend_from_slice(b" \"");
                push_text(out, method, 32, IN_URL);
                out.push(b' ');
                push_text(out, target, TARGET_BYTES_MAX, IN_URL);
                push_plain(out, Some(protocol));
                out.push(b'"');
            }
            None => out.extend_from_slice(b" \"-\""),
        }
        push_number(out, self.status);
        push_word(out, self.error);
        push_number(out, own.map(|own| own.sent).filter(|sent| *sent > 0));
        push_number(out, self.object_size);
        push_number(out, own.map(|own| own.duration.as_millis() as u64));
        push_number(out, own.map(|own| own.turnaround.as_millis() as u64));
        push_quoted(out, own.and_then(|own| own.referer.as_deref()), IN_URL);
        push_quoted(out, request.and_then(|request| request.user_agent.as_deref()), IN_QUOTES);
        // An imported version's ID can have any printable character.
        push_word(out, self.version_id.map(|id| id.to_string()).as_deref());
        push_plain(out, request.map(|request| request.host_id.as_str()));
        let signature = request.and_then(|request| request.signature);
        push_plain(out, signature.map(|signature| if signature.version == 2 { "SigV2" } else { "SigV4" }));
        push_plain(out, request.and_then(|request| request.cipher_suite));
        push_plain(out, signature.map(|signature| if signature.is_presigned { "QueryString" } else { "AuthHeader" }));
        push_word(out, self.host);
        push_plain(out, request.and_then(|request| request.tls_version).map(|version| ["TLSv", version].concat()).as_deref());
        // The access point field is always empty, because Cairn has no access points.
        push_plain(out, None);
        push_plain(out, own.filter(|own| own.is_allowed_by_acl).map(|_| "Yes"));
        // The source region is the AWS Region in which the client runs, which a gateway cannot know.
        out.extend_from_slice(b" -\n");
    }

    fn push_requester(&self, record: &RequestRecord, out: &mut Vec<u8>) {
        let Some(Caller { access_key_id, identity: Some(identity), .. }) = self.caller else {
            return push_plain(out, record.exchange.is_none().then_some("Cairn"));
        };
        let account = identity.account.number();
        let session = identity.session.as_deref().unwrap_or_default();
        let _ = match identity.role {
            Some(_) => write!(out, " arn:aws:sts::{account}:assumed-role/"),
            None => write!(out, " arn:aws:iam::{account}:user/"),
        };
        push_text(out, identity.role.as_ref().or(identity.user.as_ref()).unwrap_or(access_key_id), FIELD_BYTES_MAX, IN_WORD);
        if identity.role.is_some() {
            out.push(b'/');
            push_text(out, session, FIELD_BYTES_MAX, IN_WORD);
        }
    }
}
