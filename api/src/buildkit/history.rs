//! The records of builds, as `docker buildx history` shows them. The most recent ones are kept in memory.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
};

use futures_util::Stream;
use tonic::Status;

use super::{
    control::answer,
    proto::control::{
        BuildError, BuildHistoryEvent, BuildHistoryEventType, BuildHistoryRecord, BuildHistoryRequest,
        UpdateBuildHistoryRequest,
    },
    solves::{Solve, SolveRegistry},
    status::stamp,
};

/// The header with the builder's time, from which clients compute how long a build has been running.
pub const CURRENT_TIMESTAMP_HEADER: &str = "buildkit-current-timestamp";

/// Returns the records that a client requests and, unless it sets early exit, all later changes.
pub fn listen(solves: SolveRegistry, request: BuildHistoryRequest) -> impl Stream<Item = BuildHistoryEvent> + Send {
    async_stream::stream! {
        let news = solves.change_notifier();
        // For each record that was sent, whether the build had ended.
        let mut sent: HashMap<String, bool> = HashMap::new();
        loop {
            let mut changed = std::pin::pin!(news.notified());
            changed.as_mut().enable();
            let all = solves.all();
            let there: HashSet<&str> = all.iter().map(|solve| solve.request.r#ref.as_str()).collect();
            let gone: Vec<String> = sent.keys().filter(|name| !there.contains(name.as_str())).cloned().collect();
            for name in gone {
                sent.remove(&name);
                let record = BuildHistoryRecord { r#ref: name, ..BuildHistoryRecord::default() };
                yield event(BuildHistoryEventType::Deleted, record);
            }
            let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
            for solve in all.iter().filter(|solve| wanted(solve, &request)).take(limit) {
                let ended = solve.ended().is_some();
                if sent.insert(solve.request.r#ref.clone(), ended) != Some(ended) {
                    let kind = if ended { BuildHistoryEventType::Complete } else { BuildHistoryEventType::Started };
                    yield event(kind, record(solve));
                }
            }
            if request.early_exit {
                break;
            }
            changed.await;
        }
    }
}

fn event(kind: BuildHistoryEventType, record: BuildHistoryRecord) -> BuildHistoryEvent {
    BuildHistoryEvent { r#type: kind.into(), record: Some(record) }
}

fn wanted(solve: &Arc<Solve>, request: &BuildHistoryRequest) -> bool {
    (request.r#ref.is_empty() || solve.request.r#ref == request.r#ref)
        && !(request.active_only && solve.ended().is_some())
}

fn record(solve: &Solve) -> BuildHistoryRecord {
    let end = solve.ended();
    // The last state of each step, by its digest: completed, and cached.
    let (mut steps, mut warnings) = (HashMap::new(), 0);
    for status in solve.status_history() {
        warnings += status.warnings.len();
        steps.extend(status.vertexes.iter().map(|v| (v.digest.clone(), (v.completed.is_some(), v.cached))));
    }
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let request = &solve.request;
    BuildHistoryRecord {
        r#ref: request.r#ref.clone(),
        frontend: request.frontend.clone(),
        frontend_attrs: request.frontend_attrs.clone(),
        exporters: request.exporters.clone(),
        error: end
            .as_ref()
            .and_then(|end| end.error.as_ref())
            .map(|status| BuildError { code: status.code().into(), message: status.message().to_owned() }),
        created_at: stamp(solve.began),
        completed_at: end.and_then(|end| stamp(end.at)),
        exporter_response: solve.outcome().map(|result| answer(&result).exporter_response).unwrap_or_default(),
        num_cached_steps: count(steps.values().filter(|(_, cached)| *cached).count()),
        num_total_steps: count(steps.len()),
        num_completed_steps: count(steps.values().filter(|(completed, _)| *completed).count()),
        num_warnings: count(warnings),
    }
}

/// Removes a record; other changes are not supported.
///
/// # Errors
/// Fails if the change is not supported, or the record does not exist.
pub fn update(solves: &SolveRegistry, request: &UpdateBuildHistoryRequest) -> Result<(), Status> {
    if !request.delete {
        let what = if request.finalize { "traces of builds" } else { "pinned build records" };
        return Err(Status::unimplemented(format!("{what} are not supported")));
    }
    match solves.forget(&request.r#ref) {
        true => Ok(()),
        false => Err(Status::not_found(format!("no record found for finished build {:?}", request.r#ref))),
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use hoist_proto::clock::Timestamp as Moment;

    use super::{
        super::{
            proto::control::{SolveRequest, StatusResponse, Vertex, VertexLog},
            solves::SolveCompletion,
        },
        *,
    };

    fn at(second: i64) -> Moment {
        Moment::from_second(second).unwrap()
    }

    fn begin(solves: &SolveRegistry, name: &str, second: i64) -> Arc<Solve> {
        solves.begin(SolveRequest { r#ref: name.into(), ..SolveRequest::default() }, at(second)).unwrap()
    }

    #[tokio::test]
    async fn builds_are_listed_while_they_run_and_afterwards() {
        let solves = SolveRegistry::default();
        let (one, two) = (begin(&solves, "one", 1), begin(&solves, "two", 2));
        let vertex = Vertex { digest: "a".into(), completed: stamp(at(3)), cached: true, ..Vertex::default() };
        one.publish_status(StatusResponse { vertexes: vec![vertex], ..StatusResponse::default() });
        let mut all = std::pin::pin!(listen(solves.clone(), BuildHistoryRequest::default()));
        let mut next = async || {
            let event = all.next().await.unwrap();
            let record = event.record.unwrap();
            (event.r#type, record.r#ref.clone(), record)
        };
        assert_eq!((next().await.1, next().await.0), ("two".into(), BuildHistoryEventType::Started.into()));
        solves.end(&one, SolveCompletion { at: at(4), error: Some(Status::cancelled("left")) });
        let (kind, name, record) = next().await;
        assert_eq!((kind, name.as_str()), (BuildHistoryEventType::Complete.into(), "one"));
        assert_eq!((record.num_total_steps, record.num_cached_steps, record.error.unwrap().code), (1, 1, 1));
        let remove = |name: &str| {
            update(&solves, &UpdateBuildHistoryRequest { r#ref: name.into(), delete: true, ..Default::default() })
        };
        assert!(remove("one").is_ok() && remove("one").is_err() && remove("two").is_err());
        assert_eq!(next().await.0, i32::from(BuildHistoryEventType::Deleted));
        drop(two);
        let active = BuildHistoryRequest { active_only: true, early_exit: true, ..BuildHistoryRequest::default() };
        assert_eq!(listen(solves, active).count().await, 1);
    }

    #[tokio::test]
    async fn recent_builds_are_kept_with_truncated_output() {
        let solves = SolveRegistry::default();
        for number in 0..60 {
            let solve = begin(&solves, &number.to_string(), number);
            let log = VertexLog { msg: vec![b'x'; 700 << 10], ..VertexLog::default() };
            for _ in 0..2 {
                solve.publish_status(StatusResponse { logs: vec![log.clone()], ..StatusResponse::default() });
            }
            solves.end(&solve, SolveCompletion { at: at(number), error: None });
        }
        let kept: Vec<(String, usize)> =
            solves.all().iter().map(|solve| (solve.request.r#ref.clone(), solve.status_history().len())).collect();
        assert_eq!((kept.len(), &kept[0], &kept[49]), (50, &("59".into(), 2), &("10".into(), 1)));
    }
}
