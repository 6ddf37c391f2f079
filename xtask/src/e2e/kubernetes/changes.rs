//! The fields of a Bucket that send its changes elsewhere: `notifications` and `replication`.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::super::Suite;
use super::configuration::{Subject, run_documented};
use super::fixture::{Fixture, message};
use crate::ports;

/// The replica is a Bucket of another namespace in the same store.
pub fn scenario(fixture: &Fixture, suite: &mut Suite<'_, '_>) -> anyhow::Result<()> {
    let replica = Subject::new(fixture, suite, "acme-photos")?;
    replica.apply(suite, &json!({ "versioning": true }), "Applied")?;
    let key = fixture.key(suite, "acme-photos", "acme-photos-credentials")?;
    let credentials = format!("AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\n", key.id, key.secret);
    std::fs::write(suite.scratch.join("offsite.env"), credentials)?;

    let photos = Subject::new(fixture, suite, "photos")?;
    let found = photos.apply(suite, &json!({ "notifications": [{ "remote": "uploads" }] }), "InvalidConfiguration")?;
    ensure!(message(&found, "Configured").contains("uploads"), "{found}");
    let port = ports::port();
    let endpoint = suite.service.endpoint();
    let authority = suite.service.certificate_authority().context("the service has no CA certificate")?.display();
    let remotes = format!(
        "cairn admin --data data remote add uploads --webhook http://127.0.0.1:{port} --tenant photos.test && \
         cairn admin --data data remote add offsite --s3 {endpoint} --remote-ca '{authority}' --credentials offsite.env \
         --allow photos.test=acme-photos"
    );
    fixture.shell(suite, &remotes)?;
    let webhook = TcpListener::bind(("127.0.0.1", port))?;
    webhook.set_nonblocking(true)?;

    run_documented(fixture, suite, "photos", "notify and replicate")?;
    photos.wait(suite, "Applied")?;
    photos.put(suite, "img/cat.jpg")?;
    Fixture::until("the webhook has received the event", || {
        let (stream, _) = webhook.accept()?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        let mut fields = BufReader::new(stream).split(b',').map_while(Result::ok);
        Ok(fields.any(|field| String::from_utf8_lossy(&field).contains("cat.jpg")))
    })?;
    Fixture::until("the replica has the object", || Ok(key.list(suite, "acme-photos")? == ["img/cat.jpg"]))?;

    photos.apply(suite, &json!({ "versioning": true }), "Applied")?;
    ensure!(!photos.has(suite, "notification")? && !photos.has(suite, "replication")?, "a configuration remains");
    Ok(())
}
