//! Runs an operation for several objects. Failures are reported and do not stop the others.

use std::future::Future;

use futures_util::{FutureExt, StreamExt, future::LocalBoxFuture, stream};

use crate::{
    CommandResult, Context, Exit,
    failure::Failure,
    format::{
        ApiObjectKind,
        inspect::{self, InspectedObject},
    },
};

/// Maximum number of operations at the same time.
const MAX_CONCURRENT_OPERATIONS: usize = 50;

/// Runs an operation for every name, and prints the results in the order of the names.
pub async fn each<'a, F>(cx: &Context, names: &'a [String], act: impl Fn(&'a str) -> F) -> CommandResult
where
    F: Future<Output = Result<String, Failure>>,
{
    print_all(cx, &mut names.iter().map(|name| act(name).boxed_local()), MAX_CONCURRENT_OPERATIONS).await
}

/// Like [`each`], but one after the other, for objects that may need those named before them.
pub async fn each_in_order<'a, F>(cx: &Context, names: &'a [String], act: impl Fn(&'a str) -> F) -> CommandResult
where
    F: Future<Output = Result<String, Failure>>,
{
    print_all(cx, &mut names.iter().map(|name| act(name).boxed_local()), 1).await
}

/// The non-generic part of [`each`], which is compiled only once.
async fn print_all<'a>(
    cx: &Context,
    operations: &mut dyn Iterator<Item = LocalBoxFuture<'a, Result<String, Failure>>>,
    at_once: usize,
) -> CommandResult {
    let mut exit = Exit::OK;
    let mut results = stream::iter(operations).buffered(at_once);
    while let Some(result) = results.next().await {
        match result {
            Ok(text) if text.is_empty() => {}
            Ok(text) => cx.printer.line(text)?,
            Err(failure) if failure.is_quiet() => return Err(failure),
            Err(failure) => {
                cx.printer.failure(&failure);
                exit = Exit::FAILED;
            }
        }
    }
    Ok(exit)
}

/// Fetches objects by name. Returns the objects that were found, and the failures.
pub async fn gather<'a, T, F>(cx: &Context, names: &'a [String], ask: impl Fn(&'a str) -> F) -> (Vec<T>, Vec<Failure>)
where
    F: Future<Output = Result<T, Failure>>,
{
    let _ = cx;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for name in names {
        match ask(name).await {
            Ok(value) => found.push(value),
            Err(failure) => failures.push(failure),
        }
    }
    (found, failures)
}

/// Prints inspected objects of one kind, then the failures.
pub fn print_inspected(
    cx: &Context,
    format: Option<&str>,
    kind: ApiObjectKind,
    found: Vec<serde_json::Value>,
    failures: &[Failure],
) -> CommandResult {
    print_inspected_mixed(cx, format, found.into_iter().map(|object| (kind, object)).collect(), failures)
}

/// Prints inspected objects, then the failures.
pub fn print_inspected_mixed(
    cx: &Context,
    format: Option<&str>,
    found: Vec<InspectedObject>,
    failures: &[Failure],
) -> CommandResult {
    if !found.is_empty() || format.is_none() {
        cx.printer.text(inspect::render(format, found)?)?;
    }
    for failure in failures {
        cx.printer.failure(failure);
    }
    Ok(if failures.is_empty() { Exit::OK } else { Exit::FAILED })
}
