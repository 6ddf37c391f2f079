//! Reads manifests from files and directories. It needs no store, and each error has its file, its line and its cause.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};

use cairn_config::file;
use cairn_config::suggest::{did_you_mean, nearest};
use cairn_types::BucketName;
use cairn_types::records::TenantName;
use k8s_openapi::ByteString;
use serde_json::Value;

use super::schema::{Schema, unindented, unknown_field};
use super::yaml::{self, Node};
use super::{DEFAULT_KEY, DEFAULT_TENANT, Manifest, NOT_EXPORTED, SKIP, placeholders};
use crate::bucket::path::{Step, path_text};
use crate::bucket::{BucketSpec, GROUP, blanks};
use crate::configuration::document;
use crate::credentials::{check_user_name, users};
use crate::gateway::{Credentials, Field};
use crate::secrets::credentials_name;

const FILE_BYTES_MAX: u64 = 16 << 20;
/// How many errors a result lists.
const ERRORS_MAX: usize = 50;
const BUCKET_FIELDS: &str = "apiVersion appVersion kind metadata spec status";
const METADATA_FIELDS: &str = "name namespace labels annotations uid resourceVersion generation generateName selfLink \
    creationTimestamp deletionTimestamp deletionGracePeriodSeconds finalizers ownerReferences managedFields";

/// The checks that belong to higher layers.
#[derive(Clone, Copy)]
pub struct Checks {
    /// Validates a kind of bucket configuration as the S3 API does, and returns its warnings.
    pub document: fn(kind: &str, document: &str) -> Result<Vec<String>, String>,
    /// Validates an access key.
    pub key: fn(id: &str, secret: &str) -> Result<(), String>,
}

/// The text of a file.
pub struct Source {
    /// What messages call it.
    pub name: String,
    /// YAML or JSON.
    pub text: String,
}

/// The valid contents of some files.
#[derive(Debug, Default)]
pub struct Manifests {
    /// The buckets, by tenant and name.
    pub buckets: Vec<Manifest>,
    /// What was skipped, and what has no effect.
    pub warnings: Vec<String>,
}

/// Reads files, directories and `-` for standard input. If `tenant` is given, all buckets belong to it, and a manifest that
/// names another tenant is an error.
pub fn read(paths: &[PathBuf], tenant: Option<&str>, checks: Checks) -> Result<Manifests, Vec<String>> {
    let mut warnings = Vec::new();
    let mut sources = Vec::new();
    for path in paths {
        let files = if path.is_dir() { files_in(path, &mut warnings) } else { Ok(vec![path.clone()]) };
        for path in files.map_err(|error| vec![format!("{} cannot be read: {error}", path.display())])? {
            let text = if path == Path::new("-") {
                file::read_standard_input(FILE_BYTES_MAX)
            } else {
                file::read_text(&path, FILE_BYTES_MAX)
            };
            let text = text.map_err(|error| vec![error.to_string()])?;
            sources.push(Source { name: path.display().to_string(), text: text.to_string() });
        }
    }
    let mut manifests = parse(&sources, tenant, checks)?;
    manifests.warnings.append(&mut warnings);
    if manifests.buckets.is_empty() {
        let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        manifests.warnings.push(format!("there is no Bucket in {}; see docs/how-to/manifests.md", names.join(", ")));
        return Err(manifests.warnings);
    }
    Ok(manifests)
}

/// The manifest files in a directory, sorted by name. Hidden entries are skipped without a warning, because a mounted ConfigMap
/// has hidden directories with copies of its files.
fn files_in(directory: &Path, warnings: &mut Vec<String>) -> std::io::Result<Vec<PathBuf>> {
    let mut paths = directory.read_dir()?.map(|entry| Ok(entry?.path())).collect::<std::io::Result<Vec<_>>>()?;
    paths.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
    paths.sort();
    let below = paths.extract_if(.., |path| path.is_dir());
    warnings.extend(below.map(|path| format!("{} is a subdirectory, and was skipped", path.display())));
    paths.retain(|path| {
        path.extension().is_some_and(|end| ["yaml", "yml", "json"].iter().any(|known| end.eq_ignore_ascii_case(known)))
    });
    Ok(paths)
}

/// Like [`read`], for texts. The result may have no bucket.
pub fn parse(sources: &[Source], tenant: Option<&str>, checks: Checks) -> Result<Manifests, Vec<String>> {
    let mut reader = Reader {
        schema: Schema::new(),
        checks,
        tenant,
        buckets: BTreeMap::new(),
        secrets: Vec::new(),
        errors: Vec::new(),
        warnings: Vec::new(),
    };
    for source in sources {
        reader.source(source);
    }
    // The Secret of an invalid Bucket would be a second error with the same cause.
    if reader.errors.is_empty() {
        reader.assign_secrets();
    }
    let Reader { buckets, errors, warnings, .. } = reader;
    if !errors.is_empty() {
        return Err(shortened(errors));
    }
    Ok(Manifests { buckets: buckets.into_values().map(|found| found.value).collect(), warnings })
}

fn shortened(mut errors: Vec<String>) -> Vec<String> {
    if errors.len() > ERRORS_MAX {
        errors.truncate(ERRORS_MAX);
        errors.push("There are more errors.".to_owned());
    }
    errors
}

/// A resource in a file.
struct Document<'a> {
    file: &'a str,
    node: &'a Node,
    json: Value,
}

impl Document<'_> {
    /// Puts the file, the line and the field before a message.
    fn at<S: Into<Step> + Clone>(&self, path: &[S], message: impl std::fmt::Display) -> String {
        let path: Vec<Step> = path.iter().cloned().map(Into::into).collect();
        format!("{}:{}: {}: {message}", self.file, self.node.line_of(&path), path_text(&path))
    }

    fn position(&self) -> String {
        format!("{}:{}", self.file, self.node.line)
    }

    /// The errors for the keys of a map that are not in a list of words.
    fn unknown_fields(&self, parent: Option<&str>, known: &str) -> Vec<String> {
        let map = parent.map_or(&self.json, |parent| &self.json[parent]);
        let names = map.as_object().into_iter().flat_map(|map| map.keys().map(String::as_str));
        let unknown = names.filter(|name| !known.split(' ').any(|field| field == *name)).take(ERRORS_MAX);
        unknown
            .map(|name| self.at(&parent.into_iter().chain([name]).collect::<Vec<_>>(), unknown_field(name, known.split(' '))))
            .collect()
    }
}

/// The namespace and the name of a resource.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Name {
    tenant: String,
    name: String,
}

/// A value with its file and line.
struct Located<T> {
    position: String,
    value: T,
}

struct Secret {
    name: Name,
    /// The error is reported only if a user needs the Secret.
    key: Result<Credentials, String>,
    /// Whether the Secret has the field `accessKeyID`, which shows that it is meant for a user.
    has_key_id: bool,
}

/// The user that a Secret's name stands for.
struct Holder {
    bucket: Name,
    user: Option<String>,
}

struct Reader<'a> {
    schema: Schema,
    checks: Checks,
    tenant: Option<&'a str>,
    buckets: BTreeMap<Name, Located<Manifest>>,
    secrets: Vec<Located<Secret>>,
    errors: Vec<String>,
    warnings: Vec<String>,
}

impl Reader<'_> {
    fn source(&mut self, Source { name, text }: &Source) {
        for document in yaml::parse(text) {
            match document {
                Ok(node) => self.document(name, &node),
                Err(error) => {
                    return self.errors.push(format!("{name}:{}: not valid YAML or JSON: {}", error.line, error.message));
                }
            }
        }
    }

    fn document(&mut self, file: &str, node: &Node) {
        let kind = node.get("kind").map_or_default(Node::to_json);
        // `kubectl get` writes a List, and jq an array.
        if kind == "List" || kind == "BucketList" || !node.items().is_empty() {
            return node.get("items").unwrap_or(node).items().iter().for_each(|item| self.document(file, item));
        }
        let document = Document { file, node, json: node.to_json() };
        let is_our_group = document.json["apiVersion"].as_str().is_some_and(|version| version.starts_with(GROUP));
        let default_kind = is_our_group.then_some("Bucket");
        let outcome = match kind.as_str() {
            Some("Bucket") => self.bucket(&document),
            Some("Secret") => self.secret(&document),
            Some(other) => match nearest(other.trim(), ["Bucket", "Secret", "List"]).or(default_kind) {
                Some(meant) => Err(vec![document.at(&["kind"], format!("unknown kind.{}", did_you_mean(Some(meant))))]),
                None => {
                    return self.warnings.push(document.at(&["kind"], format!("{other:.80?} needs Kubernetes, and was skipped")));
                }
            },
            None => Err(vec![
                document.at(&["kind"], format!("missing. A manifest has apiVersion: {GROUP}/v1alpha1 and kind: Bucket")),
            ]),
        };
        self.errors.extend(outcome.err().into_iter().flatten());
    }

    fn name(&self, document: &Document<'_>) -> Result<Name, Vec<String>> {
        let unknown = document.unknown_fields(Some("metadata"), METADATA_FIELDS);
        if !unknown.is_empty() {
            return Err(unknown);
        }
        let error = |field, message: &str| vec![document.at(&["metadata", field], message)];
        let text = |field| match &document.json["metadata"][field] {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
            _ => Err(error(field, "expected a string. Put quotes around a number")),
        };
        let name = text("name")?.ok_or_else(|| match document.json.get("name") {
            Some(_) => vec![document.at(&["name"], unindented("metadata"))],
            None => error("name", "missing"),
        })?;
        let tenant = text("namespace")?.or(self.tenant).unwrap_or(DEFAULT_TENANT);
        if self.tenant.is_some_and(|given| given != tenant) {
            return Err(error("namespace", "differs from --tenant. Remove one of the two"));
        }
        tenant.parse::<TenantName>().map_err(|cause| error("namespace", &cause.to_string()))?;
        Ok(Name { tenant: tenant.to_owned(), name: name.to_owned() })
    }

    /// The error for a namespace that a template has left empty, which would select the default tenant.
    fn blank_namespace(&self, document: &Document<'_>) -> Option<String> {
        let namespace = document.node.get("metadata")?.get("namespace")?;
        let is_blank = self.tenant.is_none() && (namespace.is_blank() || document.json["metadata"]["namespace"] == "");
        is_blank.then(|| document.at(&["metadata", "namespace"], "has no value. Name the tenant, or remove the field"))
    }

    /// The errors for the blank fields of a Bucket.
    fn blank_fields(&self, document: &Document<'_>) -> Vec<String> {
        let mut paths = blanks::find(&document.json["spec"]);
        // Unlike the API server, a file shows whether `quota` is blank or spelled `null`.
        if document.node.get("spec").and_then(|spec| spec.get("quota")).is_some_and(Node::is_blank) {
            paths.push(vec!["spec".into(), "quota".into()]);
        }
        if document.json["metadata"]["annotations"].get(DEFAULT_KEY).is_some_and(Value::is_null) {
            paths.push(vec!["metadata".into(), "annotations".into(), DEFAULT_KEY.into()]);
        }
        let fields = paths.iter().take(ERRORS_MAX).map(|path| document.at(path, blanks::MESSAGE));
        self.blank_namespace(document).into_iter().chain(fields).collect()
    }

    fn bucket(&mut self, document: &Document<'_>) -> Result<(), Vec<String>> {
        // Only the version is checked, because the operator can serve any API group.
        if !document.json["apiVersion"].as_str().is_some_and(|version| version.ends_with("/v1alpha1")) {
            return Err(vec![document.at(&["apiVersion"], format!("expected {GROUP}/v1alpha1"))]);
        }
        if let Some(field) = self.schema.fields().find(|field| document.json.get(field).is_some()) {
            return Err(vec![document.at(&[field], unindented("spec"))]);
        }
        if let Some(field) = METADATA_FIELDS.split(' ').find(|field| document.json.get(field).is_some()) {
            return Err(vec![document.at(&[field], unindented("metadata"))]);
        }
        let unknown = document.unknown_fields(None, BUCKET_FIELDS);
        if !unknown.is_empty() {
            return Err(unknown);
        }
        let id = self.name(document)?;
        let name = id.name.parse::<BucketName>().map_err(|cause| vec![document.at(&["metadata", "name"], cause)])?;
        let spec = self.spec(document)?;
        let annotation = &document.json["metadata"]["annotations"][DEFAULT_KEY];
        if !annotation.is_null() && annotation != SKIP {
            return Err(vec![document.at(&["metadata", "annotations", DEFAULT_KEY], format!("expected {SKIP}"))]);
        }
        let skips_default_key = annotation == SKIP;
        let blank = self.blank_fields(document);
        if !blank.is_empty() {
            return Err(blank);
        }
        let not_exported = document.json["metadata"]["annotations"][NOT_EXPORTED].as_str().unwrap_or_default();
        let not_exported = not_exported.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect();
        let value = Manifest { spec, skips_default_key, not_exported, ..Manifest::new(id.tenant.clone(), name) };
        match self.buckets.entry(id) {
            Entry::Occupied(first) => {
                Err(vec![document.at(&["metadata", "name"], format!("{} declares this bucket too", first.get().position))])
            }
            Entry::Vacant(entry) => {
                entry.insert(Located { position: document.position(), value });
                Ok(())
            }
        }
    }

    fn spec(&mut self, document: &Document<'_>) -> Result<BucketSpec, Vec<String>> {
        let mut json = match &document.json["spec"] {
            Value::Null => serde_json::json!({}),
            spec => spec.clone(),
        };
        let mut errors: Vec<_> =
            self.schema.check(&mut json).iter().take(ERRORS_MAX).map(|fault| document.at(&fault.path, &fault.message)).collect();
        if json["serviceAccounts"].as_array().is_some_and(|accounts| !accounts.is_empty()) {
            let reason = "needs Kubernetes, which issues the tokens. Remove it, and see `cairn admin role create --help`";
            errors.push(document.at(&["spec", "serviceAccounts"], reason));
        }
        if !errors.is_empty() {
            return Err(errors);
        }
        let spec: BucketSpec = serde_json::from_value(json).map_err(|error| vec![document.at(&["spec"], error)])?;
        if spec.storage_pool.is_some() {
            let message = "has no effect here. A pool names a store, and the command's options select the store";
            self.warnings.push(document.at(&["spec", "storagePool"], message));
        }
        for user in spec.users.keys() {
            errors.extend(check_user_name(user).err().map(|cause| document.at(&["spec", "users", user], cause)));
        }
        for field in Field::ALL {
            let Some((kind, text)) = field.kind().zip(document::wanted(field, &spec)) else { continue };
            let at = |message: String| document.at(&["spec", field.name()], message);
            match (self.checks.document)(kind, &text) {
                Ok(warnings) => self.warnings.extend(warnings.into_iter().map(at)),
                Err(cause) => errors.push(at(cause)),
            }
        }
        if errors.is_empty() { Ok(spec) } else { Err(errors) }
    }

    fn secret(&mut self, document: &Document<'_>) -> Result<(), Vec<String>> {
        let name = self.name(document)?;
        let has_key_id = ["stringData", "data"].iter().any(|section| document.json[section].get("accessKeyID").is_some());
        let key = self.key_in(document);
        self.secrets.push(Located { position: document.position(), value: Secret { name, key, has_key_id } });
        Ok(())
    }

    fn key_in(&self, document: &Document<'_>) -> Result<Credentials, String> {
        let access_key_id = secret_field(document, "accessKeyID", "accessKey")?;
        let secret_access_key = secret_field(document, "accessSecretKey", "secretKey")?;
        (self.checks.key)(&access_key_id, &secret_access_key).map_err(|cause| format!("{}: {cause}", document.position()))?;
        if let Some(error) = self.blank_namespace(document) {
            return Err(error);
        }
        Ok(Credentials { access_key_id, secret_access_key })
    }

    /// Maps each Secret name to the user who needs it, and reports collisions. For example, the user `b` of the bucket `a` needs
    /// the same name as the default user of the bucket `a-b`.
    fn holders(&mut self) -> HashMap<Name, Holder> {
        let mut holders = HashMap::new();
        for (bucket, found) in &self.buckets {
            for user in users(&found.value.spec).into_keys() {
                let name = credentials_name(&bucket.name, user);
                let holder = Holder { bucket: bucket.clone(), user: user.map(str::to_owned) };
                if let Some(other) = holders.insert(Name { tenant: bucket.tenant.clone(), name: name.clone() }, holder) {
                    let rival = other.bucket.name;
                    self.errors
                        .push(format!("{}: the bucket {rival} needs the Secret {name} too. Rename its user", found.position));
                }
            }
        }
        holders
    }

    /// Gives each user the key of their Secret.
    fn assign_secrets(&mut self) {
        let holders = self.holders();
        let mut positions = HashMap::new();
        for Located { position, value: Secret { name, key, has_key_id } } in std::mem::take(&mut self.secrets) {
            let Some(holder) = holders.get(&name) else {
                let expected = "The name must be BUCKET-credentials or BUCKET-USER-credentials, in the Bucket's namespace";
                let message = format!("{position}: no user has the Secret {:.80?}", name.name);
                if has_key_id {
                    self.errors.push(format!("{message}. {expected}"));
                } else {
                    self.warnings.push(format!("{message}, so it was skipped. {expected}"));
                }
                continue;
            };
            let key = match key {
                Ok(key) => key,
                Err(error) => {
                    self.errors.push(error);
                    continue;
                }
            };
            if let Some(other) = positions.insert(key.access_key_id.clone(), position.clone()) {
                self.errors
                    .push(format!("{position}: {other} has the same accessKeyID. Each user of each bucket needs their own"));
                continue;
            }
            let Some(bucket) = self.buckets.get_mut(&holder.bucket) else { continue };
            if bucket.value.fixed_keys.insert(holder.user.clone(), key).is_some() {
                self.errors.push(format!("{position}: the Secret {} is declared twice", name.name));
            }
        }
    }
}

/// Reads a field of a Secret, which `stringData` has as text or `data` in base64. `alias` is Cozystack's name for it.
fn secret_field(document: &Document<'_>, name: &str, alias: &str) -> Result<String, String> {
    let paths = [["stringData", name], ["stringData", alias], ["data", name], ["data", alias]];
    let Some(path @ [section, field]) = paths.into_iter().find(|[section, field]| document.json[section].get(field).is_some())
    else {
        return Err(document.at(&["stringData"], format!("the field {name} is required")));
    };
    let value = &document.json[section][field];
    let text = if section == "data" {
        let decoded = serde_json::from_value::<ByteString>(value.clone()).ok().and_then(|bytes| String::from_utf8(bytes.0).ok());
        let cause =
            || value.as_str().and_then(placeholders::fault).unwrap_or("expected text in base64. Use stringData for plain text");
        decoded.ok_or_else(|| document.at(&path, cause()))?
    } else {
        let cause = if value.is_null() { "has no value" } else { "expected a string. Put quotes around a number" };
        value.as_str().ok_or_else(|| document.at(&path, cause))?.to_owned()
    };
    match placeholders::fault(&text) {
        Some(cause) => Err(document.at(&path, cause)),
        None => Ok(text.trim().to_owned()),
    }
}

#[cfg(test)]
mod tests;
