//! Manifests as people write them, and the errors that they get.

use super::*;

const CHECKS: Checks = Checks { document: |_, _| Ok(Vec::new()), key: |_, _| Ok(()) };
const HEAD: &str = "apiVersion: apps.cozystack.io/v1alpha1\nkind: Bucket\nmetadata:\n  name: photos\n";
const SECRET: &str = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: photos-credentials}\n";

fn parsed(text: &str) -> Result<Manifests, Vec<String>> {
    parse(&[Source { name: "b.yaml".to_owned(), text: text.to_owned() }], None, CHECKS)
}

#[test]
fn each_form_of_a_manifest_gives_the_same_bucket() {
    let plain = format!("{HEAD}spec:\n  versioning: true\n  users:\n    reader: {{readonly: true}}\n    writer: {{}}\n");
    let expected = parsed(&plain).unwrap().buckets;
    assert!(expected[0].tenant == "default" && expected[0].spec.users["reader"].readonly);
    let json = r#"{"apiVersion": "storage.example.com/v1alpha1", "kind": "Bucket",
        "metadata": {"name": "photos", "namespace": "default", "uid": "1", "finalizers": ["a"], "creationTimestamp": null},
        "spec": {"versioning": true, "quota": null, "users": {"reader": {"readonly": true}, "writer": {"readonly": false}}},
        "status": {"conditions": []}}"#;
    for text in [
        plain.replace('\n', "\r\n"),
        format!("---\n# comment\n---\n{plain}...\n---\n"),
        plain.replace("versioning: true", "versioning: yes\n  cors:\n  quota: null\n  serviceAccounts: []"),
        plain.replace("versioning: true", "versioning:\ttrue"),
        format!("{plain}  storagePool: \"\"\n"),
        format!("{plain}---\napiVersion: v1\nkind: Namespace\nmetadata: {{name: default}}\n"),
        json.to_owned(),
        json.replace("        ", "\t"),
        format!("[{json}]"),
        format!("apiVersion: v1\nitems:\n- {json}\nkind: List\nmetadata:\n  resourceVersion: \"\"\n"),
    ] {
        assert_eq!(parsed(&text).unwrap_or_else(|errors| panic!("{text}: {errors:?}")).buckets, expected, "{text}");
    }
}

#[test]
fn a_bucket_that_cozystack_has_exported_is_valid() {
    let defaults = "appVersion: 0.1.0\nspec:\n  locking: false\n  lockingDefaultRetention: true\n  publicRead: false\n  \
        schedulingClass: ''\n  storagePool: ''\n  ui: true\n  users: {}\n";
    let plain = parsed(&format!("{HEAD}{defaults}")).unwrap();
    assert!(plain.warnings.is_empty() && !plain.buckets[0].is_public() && !plain.buckets[0].spec.has_fixed_retention());

    let spec = "spec: {publicRead: true, storagePool: ssd, schedulingClass: near, ui: false, users: {app.v2: {}}}\n";
    let public = parsed(&format!("{HEAD}{spec}")).unwrap();
    assert_eq!(document::wanted(Field::Public, &public.buckets[0].spec).as_deref(), Some(r#"[""]"#));
    assert!(public.warnings.len() == 1 && public.warnings[0].contains("spec.storagePool: has no effect"), "{public:?}");

    let spec = "spec: {locking: true, lockingDefaultRetention: false, retention: {mode: GOVERNANCE, days: 1}}\n";
    assert!(!parsed(&format!("{HEAD}{spec}")).unwrap().buckets[0].spec.has_fixed_retention());
}

#[test]
fn an_error_has_its_line_and_its_cause() {
    for (rest, expected) in [
        ("spec:\n  lifecyle:\n  - prefix: a/\n", "b.yaml:6: spec.lifecyle: unknown field. Did you mean lifecycle?"),
        (
            "spec:\n  lifecycle:\n  - prefix: a/\n    expireDay: 3\n",
            "b.yaml:8: spec.lifecycle[0].expireDay: unknown field. Did you",
        ),
        ("spec:\n  lifecycle:\n  - expireDays: 3\n", "b.yaml:7: spec.lifecycle[0]: the field prefix is required"),
        ("spec:\n  lifecycle:\n  - {prefix: a/}\n", "b.yaml:7: spec.lifecycle[0]: a rule needs"),
        ("spec:\n  lifecycle:\n  - {prefix: a/, expireDays: 3d}\n", "expireDays: expected a whole number"),
        ("spec:\n  lifecycle:\n  - {prefix: a/, expireDays: 0}\n", "expireDays: must be at least 1"),
        ("spec:\n  public:\n    prefixes: [img/*]\n", "b.yaml:7: spec.public.prefixes[0]: a prefix is the literal start"),
        ("spec:\n  quota: {size: 10GB}\n", "b.yaml:6: spec.quota.size: expected a quantity such as 10Gi"),
        ("spec:\n  cors:\n  - {allowedOrigins: [a b], allowedMethods: [GET]}\n", "allowedOrigins[0]: has a character"),
        ("spec:\n  cors:\n  - {allowedOrigins: [a], allowedMethods: [get]}\n", "expected one of GET, HEAD, PUT, POST, DELETE"),
        ("spec:\n  users:\n    reader:\n", "b.yaml:7: spec.users.reader: expected a map of fields, or {}"),
        ("spec:\n  users:\n    reader: {readOnly: true}\n", "readOnly: unknown field. Did you mean readonly?"),
        ("spec:\n  users:\n    ../a: {}\n", "invalid user name"),
        ("spec: {locking: true, versioning: false}\n", "locking requires versioning"),
        ("spec: {defaultUser: false}\n", "requires at least one entry in users"),
        ("spec:\n  serviceAccounts: [{name: web}]\n", "b.yaml:6: spec.serviceAccounts: needs Kubernetes"),
        ("spec: {publicRead: false, public: {prefixes: [img/]}}\n", "set either publicRead or public"),
        ("spec: {publicRead: true, public: {prefixes: [img/]}}\n", "set either publicRead or public"),
        ("spec:\n  users:\n    a..b: {}\n", "invalid user name"),
        ("spec:\nversioning: true\n", "b.yaml:6: versioning: belongs into spec"),
        ("namespace: shop\n", "b.yaml:5: namespace: belongs into metadata. Indent it"),
        ("spec:\n  quota: {}\n  size: 1Gi\n", "b.yaml:7: spec.size: belongs into quota. Indent it"),
        ("spec:\n  quota: {objects: 1.5}\n", "objects: expected a whole number"),
        ("  namspace: shop\n", "b.yaml:5: metadata.namspace: unknown field. Did you mean namespace?"),
        ("  namespace: ../shop\n", "b.yaml:5: metadata.namespace: a tenant name must"),
        ("spec:\n  versioning: true\n  versioning: false\n", "b.yaml:7: not valid YAML or JSON: duplicate"),
        ("spec:\n  versioning:\u{a0}true\n  locking: true\n", "b.yaml:6: not valid YAML or JSON: the line has a no-break space"),
        ("spec:\n  versioning: [\n", "not valid YAML or JSON"),
        ("---\nkind: Buckt\n", "b.yaml:6: kind: unknown kind. Did you mean Bucket?"),
        (&format!("---\n{HEAD}"), "b.yaml:9: metadata.name: b.yaml:1 declares this bucket too"),
        (
            &format!("spec:\n  users: {{a: {{}}}}\n---\n{}", HEAD.replace("photos", "photos-a")),
            "needs the Secret photos-a-credentials",
        ),
    ] {
        let errors = parsed(&format!("{HEAD}{rest}")).unwrap_err();
        assert!(errors.len() == 1 && errors[0].contains(expected), "{rest}: {errors:?}");
    }
}

#[test]
fn a_secret_supplies_the_key_of_its_user() {
    for data in ["stringData: {accessKeyID: app, accessSecretKey: hunter22}", "data: {accessKey: YXBw, secretKey: aHVudGVyMjIK}"]
    {
        let key = &parsed(&format!("{HEAD}{SECRET}{data}")).unwrap().buckets[0].fixed_keys[&None];
        assert_eq!([key.access_key_id.as_str(), key.secret_access_key.as_str()], ["app", "hunter22"]);
    }
}

#[test]
fn an_error_in_a_secret_does_not_show_it() {
    for (secret, expected) in [
        (format!("{SECRET}stringData: {{accessKeyID: app, accessSecretKey: 22222222}}"), "Put quotes around a number"),
        (format!("{SECRET}data: {{accessKeyID: YXBw, accessSecretKey: hunter-22222222}}"), "expected text in base64"),
        (format!("{SECRET}stringData: {{accessKeyID: app, accessSecret: hunter22222222}}"), "accessSecretKey is required"),
        (format!("{SECRET}stringData:\n  accessKeyID: app\n  accessSecretKey: ${{A22222222}}"), "has a variable"),
        (format!("{SECRET}stringData:\n  accessSecretKey: \"hunter22222222\n"), "not valid YAML"),
        (format!("{SECRET}stringData:\n  accessKeyID: app\n  accessSecretKey: $A22222222"), "has a variable"),
        (format!("{SECRET}data:\n  accessKeyID: ENC[AES256_GCM,data:22222222]"), "is still encrypted"),
        (format!("{SECRET}stringData:\n  accessSecretKey: !a22222222"), "does not resolve a tag"),
        (format!("{SECRET}stringData:\n  accessSecretKey: *22222222\n"), "not valid YAML"),
        (format!("{}stringData: {{accessKeyID: app}}", SECRET.replace("photos", "fotos")), "no user has the Secret"),
    ] {
        let errors = parsed(&format!("{HEAD}{secret}")).unwrap_err().join("\n");
        assert!(errors.contains(expected) && !errors.contains("22222222"), "{secret}: {errors}");
    }
}

#[test]
fn aliases_and_nesting_have_limits() {
    let level = |level: usize| format!("a{level}: &a{level} [{}]\n", format!("*a{},", level - 1).repeat(10));
    let expanding = format!("a0: &a0 x\n{}", (1..12).map(level).collect::<String>());
    let anchors = (0..50).map(|level| format!("&a{level} [")).collect::<Vec<_>>().concat();
    let nested = format!("a: {anchors}{}{}", "1,".repeat(6000), "]".repeat(50));
    let long = format!("a: &a {}\nb: [{}]", "x".repeat(20_000), "*a,".repeat(1000));
    for text in [expanding, nested, long, "[".repeat(100_000)] {
        assert!(parsed(&text).unwrap_err()[0].contains("not valid YAML"));
    }
}

#[test]
fn values_mean_what_kubectl_reads() {
    let text = format!("{HEAD}spec:\n  quota: {{objects: 1e+06}}\n  users:\n    a: &a {{prefix: !!str null}}\n    b: *a\n");
    let spec = serde_json::json!(parsed(&text).unwrap().buckets[0].spec);
    assert_eq!(spec["quota"]["objects"], 1_000_000);
    assert_eq!(spec["users"]["b"]["prefix"], "null");
}

#[test]
fn a_blank_protection_is_an_error() {
    for rest in [
        "spec:\n  users:\n    a:\n      readonly:",
        "spec:\n  users:\n    a:\n      prefix:",
        "spec:\n  users: {a: {}}\n  defaultUser:",
        "  annotations:\n    apps.cozystack.io/default-key:",
        "spec:\n  locking:",
        "spec:\n  locking: true\n  lockingDefaultRetention:",
        "  uid: a\nspec:\n  encryption:\n    kmsKey:",
        "spec:\n  quota:\n    size:",
        "spec:\n  lifecycle:\n  - prefix: a/\n    noncurrentExpireDays: 1\n    keepNoncurrentVersions:",
    ] {
        for value in ["", " ~", " null"] {
            let text = format!("{HEAD}{rest}{value}\n");
            let start = format!("b.yaml:{}: ", text.lines().count());
            let errors = parsed(&text).unwrap_err();
            assert!(
                errors.len() == 1 && errors[0].starts_with(&start) && errors[0].contains("has no value"),
                "{text}: {errors:?}"
            );
        }
    }
    for rest in [
        "spec:\n  quota:\n",
        "spec: {quota: }",
        "  namespace:\n",
        "  namespace: ''\n",
        "spec: {notifications: [{remote: a, events: []}]}",
    ] {
        assert!(parsed(&format!("{HEAD}{rest}")).is_err(), "{rest}");
    }
}

#[test]
fn a_document_with_a_tag_or_a_control_character_is_an_error() {
    for rest in ["status: !note a", "status: a # \u{1b}", "status: [>a]"] {
        assert!(parsed(&format!("{HEAD}{rest}\n")).unwrap_err()[0].contains("not valid YAML"), "{rest}");
    }
}
