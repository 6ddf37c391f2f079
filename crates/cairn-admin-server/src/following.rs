//! Changes a setting in the first catalog database, of which each additional database keeps a copy (B19).

use crate::error::ApiResult;

/// Runs `change` between two calls of `follow`, which compares the copies with the first database and updates them. The first
/// call is needed because the first database takes over the entries of a copy that was never compared, which would undo the
/// change. The second call, after a successful change, lets the next status show the change.
pub async fn change_followed<T, Follow: Future<Output = ()>>(
    follow: impl Fn() -> Follow,
    change: impl Future<Output = ApiResult<T>>,
) -> ApiResult<T> {
    follow().await;
    let changed = change.await?;
    follow().await;
    Ok(changed)
}
