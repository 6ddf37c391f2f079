//! The warnings about replaced root keys, which the gateway's start, the status, the doctor and the console share.

use cairn_admin_api::RootKeys;
use cairn_config::command::quoted;

/// A warning for each replaced root key, with the command that deletes the key.
pub fn warnings(keys: &RootKeys) -> Vec<String> {
    let warning = |id: &String| {
        let delete = format!("`cairn admin key delete {}`", quoted(id));
        if keys.configured_key_is_invalid {
            format!(
                "The store does not accept this gateway's root key, and the root key {id} still works with its stored secret. To \
                 replace it, run `cairn admin key create --root`, configure the gateways with the new key, and run {delete}."
            )
        } else {
            format!("The root key {id} was replaced, but still works. Once no client needs it, run {delete}.")
        }
    };
    keys.replaced.iter().map(warning).collect()
}
