//! Changes a setting of the first catalog database that the additional ones follow (B19).

use crate::error::ApiResult;

/// Runs `follow` before the change, because a copy that was never compared would undo it. It runs again after a successful
/// change, so that the next status shows it.
pub async fn change_followed<T, Follow: Future<Output = ()>>(
    follow: impl Fn() -> Follow,
    change: impl Future<Output = ApiResult<T>>,
) -> ApiResult<T> {
    follow().await;
    let changed = change.await?;
    follow().await;
    Ok(changed)
}
