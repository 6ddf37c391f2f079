//! The state of imports from another S3 service (ADR 40).

use crate::WallTime;
use crate::codec::{fields, numbered, record};

/// The phase of an import. It only advances.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportPhase {
    /// Clients use the source, and the bucket mirrors it.
    Copying,
    /// Clients use the bucket, which reads its unsettled keys from the source.
    Switched,
    /// Every key is settled. The key records remain, for comparisons with the source.
    Complete,
    /// The bucket has nothing more to do with the source.
    Closed,
    /// The import was cancelled before the switch, and the bucket is being deleted.
    Cancelled,
}

impl ImportPhase {
    /// Whether the import restricts requests and lifecycle rules.
    #[must_use]
    pub fn is_active(self) -> bool {
        matches!(self, Self::Copying | Self::Switched | Self::Cancelled)
    }
}

/// The configuration of a bucket that an import created. It stays after the import, because versions keep foreign ids.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportRecord {
    /// The remote's name.
    pub remote: String,
    /// The bucket's name there.
    pub source_bucket: String,
    /// The phase.
    pub phase: ImportPhase,
    /// The time of the switch, by the source's clock.
    pub switched: Option<WallTime>,
    /// The bandwidth limit of the background job.
    pub bytes_per_second: Option<u64>,
    /// Whether a version that does not match its ETag is imported as unverified.
    pub ignores_etags: bool,
    /// Whether the source's object ACLs are in effect.
    pub reads_acls: bool,
    /// Whether the digests of listings omit ETags, because the bucket uses SSE-KMS (C1).
    pub hides_etags: bool,
    /// The name and the digest of each configuration document that was taken from the source.
    pub documents: Vec<(String, [u8; 16])>,
    /// What was narrowed or left out of the configuration.
    pub notes: Vec<String>,
}

/// What an import knows about one key. It survives the key's deletion (I1).
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ImportedKeyRecord {
    /// A catalog sequence number that changes with every commit of the import to this key (I2).
    pub revision: u64,
    /// Whether the key belongs to the bucket's clients.
    pub is_settled: bool,
    /// The digest of the source's listing of the key, once the copy is complete.
    pub digest: Option<[u8; 16]>,
    /// The digest of the listed `null` version that the key has a copy of. Other versions need no digest, because their ids
    /// identify their data.
    pub null_digest: Option<[u8; 16]>,
    /// Whether a version was copied without a checksum or an ETag that verifies it.
    pub is_unverified: bool,
    /// Why a version was left out.
    pub unreadable: Option<String>,
    /// Why the last attempt failed.
    pub failure: Option<String>,
    /// Whether the source changed after the switch.
    pub has_changed: bool,
    /// Whether an administrator has accepted what is `unreadable`. Absent before store format 6, so read it with
    /// [`crate::sentences::is_accepted`].
    pub is_accepted: Option<bool>,
}

impl ImportedKeyRecord {
    /// Records why a version was left out, which no administrator has accepted yet. `None` means that none was.
    pub fn leave_out(&mut self, why: Option<String>) {
        self.is_accepted = why.as_ref().map(|_| false);
        self.unreadable = why;
    }

    /// Whether the import's report lists this key.
    #[must_use]
    pub fn is_reported(&self) -> bool {
        self.is_unverified || self.unreadable.is_some() || self.failure.is_some() || self.has_changed
    }
}

/// What a pass has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct ImportCounts {
    /// The source's versions and delete markers.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
    /// The keys that the pass copied or settled, other than those that changed after the switch.
    pub imported: u64,
    /// The keys with [`ImportedKeyRecord::is_unverified`].
    pub unverified: u64,
    /// The keys with [`ImportedKeyRecord::unreadable`].
    pub unreadable: u64,
    /// The keys with [`ImportedKeyRecord::failure`].
    pub failed: u64,
    /// The keys with [`ImportedKeyRecord::has_changed`].
    pub changed: u64,
}

/// One scan of the source bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportPass {
    /// The phase in which all of it ran.
    pub phase: ImportPhase,
    /// The value of [`ImportProgress::requested`] at its start.
    pub request: u64,
    /// The key through which it has finished.
    pub position: Option<String>,
    /// What it has seen.
    pub counts: ImportCounts,
}

/// A listing that runs ahead of the first pass, to find the bucket's size.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ImportSurvey {
    /// The key through which it has counted.
    pub position: Option<String>,
    /// Whether it has reached the end.
    pub is_finished: bool,
    /// The versions and delete markers so far.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
}

/// The state of the background job for one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ImportProgress {
    /// How many passes administrators have requested.
    pub requested: u64,
    /// The size of the source.
    pub survey: ImportSurvey,
    /// The pass in progress.
    pub running: Option<ImportPass>,
    /// The last finished pass.
    pub finished: Option<ImportPass>,
    /// Why the job cannot continue, and whether that needs an administrator.
    pub error: Option<(String, bool)>,
    /// Whether the `error` is an emptied source (I7). Absent before store format 6, so read it with
    /// [`crate::sentences::is_emptied`].
    pub is_emptied: Option<bool>,
}

numbered!(ImportPhase, "an import's phase" { 1 => Copying, 2 => Switched, 3 => Complete, 4 => Closed, 5 => Cancelled });
fields!(ImportRecord {
    remote,
    source_bucket,
    phase,
    switched,
    bytes_per_second,
    ignores_etags,
    reads_acls,
    hides_etags,
    documents,
    notes
});
fields!(ImportedKeyRecord { revision, is_settled, digest, null_digest, is_unverified, unreadable, failure, has_changed; is_accepted });
fields!(ImportCounts { versions, bytes, imported, unverified, unreadable, failed, changed });
fields!(ImportPass { phase, request, position, counts });
fields!(ImportSurvey { position, is_finished, versions, bytes });
fields!(ImportProgress { requested, survey, running, finished, error; is_emptied });
record!(ImportRecord, "import");
record!(ImportedKeyRecord, "imported key");
record!(ImportProgress, "import progress");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::tests::assert_encoding;

    /// Invariant 8: these bytes are store format 3.
    #[test]
    fn import_records_keep_their_encoding() {
        let key = ImportedKeyRecord { revision: 5, is_settled: true, failure: Some("x".into()), ..ImportedKeyRecord::default() };
        assert_encoding(&key, b"\x01\x05\x01\x00\x00\x00\x00\x01\x01x\x00");
        let counts = ImportCounts { versions: 1, bytes: 2, imported: 3, unverified: 4, unreadable: 5, failed: 6, changed: 7 };
        let running = Some(ImportPass { phase: ImportPhase::Switched, request: 9, position: None, counts });
        let progress = ImportProgress { requested: 9, running, ..ImportProgress::default() };
        assert_encoding(&progress, &[1, 9, 0, 0, 0, 0, 1, 2, 9, 0, 1, 2, 3, 4, 5, 6, 7, 0, 0]);
        let import = ImportRecord {
            remote: "r".into(),
            source_bucket: "b".into(),
            phase: ImportPhase::Copying,
            switched: None,
            bytes_per_second: Some(7),
            ignores_etags: false,
            reads_acls: true,
            hides_etags: false,
            documents: Vec::new(),
            notes: vec!["n".into()],
        };
        assert_encoding(&import, b"\x01\x01r\x01b\x01\x00\x01\x07\x00\x01\x00\x00\x01\x01n");
    }
}
