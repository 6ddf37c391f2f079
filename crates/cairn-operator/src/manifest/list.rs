//! A list of buckets such as `uploads,media:public`, which is shorthand for their manifests (ADR 102).

use std::collections::BTreeMap;
use std::str::FromStr;

use cairn_config::suggest::{did_you_mean, nearest};
use cairn_types::BucketName;
use serde_json::json;

use super::read::{Checks, Manifests, Source, parse};
use super::{DEFAULT_KEY, DEFAULT_TENANT, SKIP};
use crate::bucket::GROUP;

/// The words after a colon, and whether each makes the bucket public. The last two are those of `mc anonymous set`.
const ACCESS: [(&str, bool); 4] = [("public", true), ("private", false), ("download", true), ("none", false)];
const FORM: &str = "Write NAME, NAME:public or NAME:private, separated by commas";

/// Each bucket's name, and whether it is public if the list says so.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketList(BTreeMap<BucketName, Option<bool>>);

impl FromStr for BucketList {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.split(':').map(|part| part.trim_matches([' ', '\t'])).collect::<Vec<_>>().join(":");
        // Bitnami's image of MinIO also splits at semicolons and spaces. `docker run --env-file` keeps a value's quotes.
        let entries = text.split(|character: char| character.is_whitespace() || ",;\"'[]".contains(character));
        let mut list = Self::default();
        for entry in entries.filter(|entry| !entry.is_empty()) {
            let (name, access) = entry.split_once(':').unwrap_or((entry, ""));
            let at = |cause: String| format!("{entry:?}: {cause}");
            list.add(bucket_name(name).map_err(at)?, is_public(access).map_err(at)?)?;
        }
        Ok(list)
    }
}

fn bucket_name(name: &str) -> Result<BucketName, String> {
    // A corrected name is only suggested. Clients would send the name as it was typed, so a bucket with another name would not
    // serve them.
    name.parse::<BucketName>().map_err(|cause| match name.to_lowercase().replace('_', "-").parse::<BucketName>() {
        Ok(valid) => format!("{cause}.{}", did_you_mean(Some(valid))),
        Err(_) if name.contains('/') => "a prefix or another tenant needs a manifest (docs/how-to/manifests.md)".to_owned(),
        Err(_) => format!("{cause}. {FORM}"),
    })
}

fn is_public(access: &str) -> Result<Option<bool>, String> {
    let access = access.to_lowercase();
    match ACCESS.iter().find(|(word, _)| *word == access) {
        Some((_, is_public)) => Ok(Some(*is_public)),
        None if access.is_empty() => Ok(None),
        None if access == "upload" => {
            Err("anonymous uploads need a bucket policy (docs/reference/policies.md). Remove :upload".to_owned())
        }
        None => Err(format!("unknown access. {FORM}.{}", did_you_mean(nearest(&access, ACCESS.map(|(word, _)| word))))),
    }
}

impl BucketList {
    /// Joins the values of a repeated option.
    pub fn join(lists: &[Self]) -> Result<Self, String> {
        let mut joined = Self::default();
        lists.iter().flat_map(|list| &list.0).try_for_each(|(name, is_public)| joined.add(name.clone(), *is_public))?;
        Ok(joined)
    }

    fn add(&mut self, name: BucketName, is_public: Option<bool>) -> Result<(), String> {
        let message = format!("{name} is listed twice, with different access. Remove one of the two");
        let first = *self.0.entry(name).or_insert(is_public);
        if first.unwrap_or(false) == is_public.unwrap_or(false) { Ok(()) } else { Err(message) }
    }

    /// Adds a manifest for each bucket to those of the files. `option` is what messages call the list.
    pub fn add_to(&self, manifests: &mut Manifests, option: &str, checks: Checks) -> Result<(), String> {
        let mut sources = Vec::new();
        for (name, is_public) in &self.0 {
            if manifests.buckets.iter().any(|one| one.tenant == DEFAULT_TENANT && one.name == *name) {
                if is_public.is_some() {
                    return Err(format!("a manifest declares {name} too. Remove it here, and set spec.public in that manifest"));
                }
                continue;
            }
            let spec = match is_public {
                Some(true) => json!({"public": {"prefixes": [""]}}),
                Some(false) => json!({"public": {"prefixes": []}}),
                None => json!({}),
            };
            // A list has no users, so it issues no key.
            let metadata = json!({"name": name.as_str(), "annotations": {DEFAULT_KEY: SKIP}});
            let bucket = json!({"apiVersion": format!("{GROUP}/v1alpha1"), "kind": "Bucket", "metadata": metadata, "spec": spec});
            sources.push(Source { name: option.to_owned(), text: bucket.to_string() });
        }
        for mut manifest in parse(&sources, None, checks).map_err(|errors| errors.join("\n"))?.buckets {
            manifest.list = Some(option.to_owned());
            manifests.buckets.push(manifest);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHECKS: Checks = Checks { document: |_, _| Ok(Vec::new()), key: |_, _| Ok(()) };

    fn list(text: &str) -> BucketList {
        text.parse().unwrap()
    }

    #[test]
    fn a_list_is_read_as_people_type_it() {
        let expected = BucketList([("uploads".parse().unwrap(), None), ("media".parse().unwrap(), Some(true))].into());
        for text in [
            "uploads,media:public",
            " uploads , media : Public , ",
            "uploads;media:download",
            "uploads media:PUBLIC",
            "uploads:\r\nmedia:public\r\n",
            "uploads:,,media:public,uploads",
            "\"uploads,media:public\"",
            "['uploads', 'media:public']",
        ] {
            assert_eq!(list(text), expected, "{text:?}");
        }
        assert_eq!(list("media:none"), list("media:private"));
        assert_eq!(list(" , "), BucketList::default());
    }

    #[test]
    fn an_invalid_entry_is_named_with_its_cause() {
        for (text, cause) in [
            ("media,My_Uploads", "Did you mean my-uploads?"),
            ("media,db", "\"db\": a bucket name must have 3 to 63"),
            ("media=public", "Write NAME, NAME:public"),
            (":public", "Write NAME, NAME:public"),
            ("media:pubic", "Did you mean public?"),
            ("media:public:true", "unknown access"),
            ("media:upload", "need a bucket policy"),
            ("media/images:public", "needs a manifest"),
            ("media,media:public", "media is listed twice"),
        ] {
            let error = text.parse::<BucketList>().unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
        assert!(BucketList::join(&[list("media:public"), list("media:none")]).unwrap_err().contains("listed twice"));
    }

    #[test]
    fn a_manifest_wins_over_a_name_and_conflicts_with_an_access() {
        let bucket = |metadata| format!("apiVersion: {GROUP}/v1alpha1\nkind: Bucket\nmetadata: {metadata}\n");
        let text = [bucket("{name: uploads}"), bucket("{name: media, namespace: shop}")].join("---\n");
        let mut manifests = parse(&[Source { name: "file".to_owned(), text }], None, CHECKS).unwrap();
        let error = list("uploads:private").add_to(&mut manifests, "LIST", CHECKS).unwrap_err();
        assert!(error.starts_with("a manifest declares uploads too"), "{error}");
        list("uploads,media:public,123").add_to(&mut manifests, "LIST", CHECKS).unwrap();
        let found: Vec<_> = manifests.buckets.iter().map(|one| (one.name.as_str(), one.is_public(), one.needs_files())).collect();
        assert_eq!(found, [("uploads", false, true), ("media", false, true), ("123", false, false), ("media", true, false)]);
    }
}
