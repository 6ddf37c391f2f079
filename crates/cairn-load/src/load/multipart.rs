//! A multipart upload whose parts are sent one after another.

use std::fmt::Write as _;
use std::ops::ControlFlow;

use anyhow::{Context as _, ensure};

use super::Worker;
use crate::signature;

/// The smallest part that S3 accepts. An object's size is rounded up to whole parts.
pub(super) const PART_BYTES: usize = 5 << 20;

impl Worker<'_> {
    pub(super) fn multipart(&mut self) -> anyhow::Result<ControlFlow<(), u64>> {
        let Some(next) = self.next() else { return Ok(ControlFlow::Break(())) };
        let path = format!("/{}/{}", self.load.bucket, self.load.keys.of(self.load.stored_number(next)));
        self.signer.head(&mut self.head, "POST", &path, "uploads=", signature::EMPTY, Some(0));
        let created = self.expect(200, b"")?;
        let id = created.split_once("<UploadId>").and_then(|(_, rest)| rest.split_once('<'));
        let (id, _) = id.with_context(|| format!("no upload ID: {created}"))?;
        let upload = format!("uploadId={}", signature::encode(id));
        let mut document = String::from("<CompleteMultipartUpload>");
        let mut bytes = 0;
        let parts = self.load.bytes.div_ceil(PART_BYTES) as u64;
        for part in 1..=parts {
            let body = self.load.stored_number((next * parts + part) % self.load.objects);
            bytes += self.put_body(&path, &format!("partNumber={part}&{upload}"), body)?;
            let _ = write!(document, "<Part><PartNumber>{part}</PartNumber><ETag>{}</ETag></Part>", self.connection.etag);
        }
        document.push_str("</CompleteMultipartUpload>");
        self.signer.head_of_document(&mut self.head, "POST", &path, &upload, document.as_bytes());
        let completed = self.expect(200, document.as_bytes())?;
        ensure!(completed.contains("<CompleteMultipartUploadResult"), "the upload was not completed: {completed}");
        Ok(ControlFlow::Continue(bytes))
    }
}
