//! The warnings about root keys, which the gateway's start, the status, the doctor and the console share.

use cairn_admin_api::{RejectedRootKey, RootKeyRejection, RootKeys};
use cairn_config::command::quoted;

/// A warning if the gateway's root key does not work, and one for each replaced root key that does.
pub fn warnings(keys: &RootKeys) -> Vec<String> {
    let replaced = keys.replaced.iter().map(|id| {
        let delete = format!("`cairn admin key delete {}`", quoted(id));
        format!("The root key {id} was replaced, but still works. Once no client needs it, run {delete}.")
    });
    keys.rejected.iter().map(rejection).chain(replaced).collect()
}

fn rejection(RejectedRootKey { access_key_id: id, cause }: &RejectedRootKey) -> String {
    let cause = match cause {
        RootKeyRejection::Missing => "it was deleted, or the store has never accepted it".to_owned(),
        RootKeyRejection::NotRoot => "its ID belongs to a key that is not a root key".to_owned(),
        RootKeyRejection::OtherSecret => "the store has another secret for it, which works".to_owned(),
        RootKeyRejection::Disabled => {
            format!("it was replaced or disabled, which only `cairn admin key enable {}` undoes", quoted(id))
        }
        RootKeyRejection::Expired => "it has expired".to_owned(),
    };
    format!(
        "This gateway's root key {id} does not work: {cause}. Configure the gateway with the current root key, or with a new one \
         from `cairn admin key create --root`."
    )
}
