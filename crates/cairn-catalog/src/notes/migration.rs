//! The text of [`super::MIGRATION`], which the state machine also reads.

use bytes::Bytes;
use cairn_types::SessionId;

/// A store's role in a migration or a restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MigrationMark {
    /// The store takes part in neither.
    Clear,
    /// The store is the target of the named migration. Unknown text decodes as this variant, so that no gateway serves the store.
    Filling(String),
    /// The migration with this session makes its final comparison. No other session can be opened.
    Cutover(SessionId),
    /// It has been migrated. No session can be opened any more.
    Migrated,
    /// It is being restored from a backup.
    Restoring,
}

impl MigrationMark {
    pub(super) fn encode(&self) -> Bytes {
        match self {
            Self::Clear => Bytes::new(),
            Self::Filling(name) => format!("filling {name}").into(),
            Self::Cutover(session) => format!("ending {}", session.0).into(),
            Self::Migrated => "moved".into(),
            Self::Restoring => "restoring".into(),
        }
    }

    pub(crate) fn decode(text: &[u8]) -> Self {
        match &*String::from_utf8_lossy(text) {
            "" => Self::Clear,
            "restoring" => Self::Restoring,
            text if text.starts_with("moved") => Self::Migrated,
            text => match text.strip_prefix("ending ") {
                Some(session) => Self::Cutover(SessionId(session.parse().unwrap_or(0))),
                None => Self::Filling(text.strip_prefix("filling ").unwrap_or(text).to_owned()),
            },
        }
    }
}
