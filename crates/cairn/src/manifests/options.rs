//! The options of `cairn serve` that declare buckets.

use std::path::PathBuf;

use cairn_operator::manifest::BucketList;
use clap::Args;

use crate::cli::STORE;
use crate::config::Sources;

#[derive(Debug, Clone, Args)]
pub struct DeclaredOptions {
    /// Buckets to create, such as uploads,media:public
    ///
    /// It is shorthand for a manifest without keys. Anyone can download the objects of a `public` bucket, until you remove
    /// that word or the entry. The gateway makes no existing bucket public, and deletes none.
    #[arg(id = "buckets", long = "buckets", env = "CAIRN_BUCKETS", value_name = "LIST", help_heading = STORE)]
    #[arg(value_delimiter = ',')]
    pub buckets: Vec<BucketList>,
    /// File or directory with Bucket manifests, whose buckets are created
    ///
    /// The gateway creates the missing buckets with their keys before it reports ready. From an existing bucket, it only
    /// withdraws the access and the expiry that the manifests no longer declare. `cairn admin apply` makes other changes.
    #[arg(id = "manifest", long = "manifest", env = "CAIRN_MANIFEST", value_name = "PATH", help_heading = STORE)]
    pub manifest: Option<PathBuf>,
    /// Directory for the keys that are generated for those manifests
    ///
    /// The default is `credentials` in the data directory.
    #[arg(id = "credentials_dir", long = "credentials-dir", env = "CAIRN_CREDENTIALS_DIR", value_name = "DIR")]
    #[arg(help_heading = STORE, hide_short_help = true)]
    pub credentials_dir: Option<PathBuf>,
}

impl DeclaredOptions {
    /// All values of `--buckets`. Fails if they contradict each other.
    pub fn bucket_list(&self, sources: &Sources) -> Result<BucketList, String> {
        BucketList::join(&self.buckets).map_err(|error| format!("{}: {error}", sources.name("buckets")))
    }
}
