//! Blocking work.

use hoist_registry::Error;

/// Like the toolbox's function, for work that fails with this crate's errors.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    hoist_toolbox::blocking(work).await
}
