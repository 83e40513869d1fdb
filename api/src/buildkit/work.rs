//! Runs one build: its files come over the client's session, and its results go back over it.

use std::sync::Arc;

use bytes::Bytes;
use hoist_build::{
    BuildResult, CacheLocation, RegistryLogins,
    dockerfile::{
        CopySource, Dockerfile, InstructionKind, MountKind, StageOrigin, StagePlan, describe::DockerfileDescription,
        ignore_file_names,
    },
};
use hoist_toolbox::text_file;

use super::{
    attributes::{BuildFileSources, RequestedBuild},
    content,
    offers::{self, ClientLogins, SessionRequirements},
    proto::control::StatusResponse,
    receive::{self, DirectorySelection},
    send,
    session::BuildkitSession,
    status::{AuxiliaryStep, BuildStatusTracker},
};
use crate::{
    ApiState,
    build::{self, PendingBuildData, ReadyContext, RunningBuild},
    dto::build::{BuildRequestBody, ContextRef, RequestedOutput},
    error::ApiError,
    hoist::build::{BUILD_CHECKS_FAILED_MESSAGE, called, checks},
};

/// Receives the progress of a build.
pub type StatusCallback = Arc<dyn Fn(StatusResponse) + Send + Sync>;

/// A build, with the client's session.
pub struct SessionBuild {
    pub state: ApiState,
    /// Distinguishes this build's steps from those of others.
    pub id: String,
    /// `None` if the request is self-contained, or the daemon fetches the missing files.
    pub session: Option<Arc<BuildkitSession>>,
    pub tell: StatusCallback,
}

impl SessionBuild {
    /// Runs the build. Dropping the future cancels it.
    ///
    /// # Errors
    /// Returns an error message for the user.
    pub async fn build(&self, wish: RequestedBuild) -> Result<BuildResult, String> {
        let gone = async {
            match &self.session {
                Some(session) => session.gone.cancelled().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            result = self.all(wish) => result,
            () = gone => Err("the client has closed its session".to_owned()),
        }
    }

    /// Answers the client's subrequest about the Dockerfile.
    ///
    /// # Errors
    /// Returns an error message for the user.
    pub async fn describe(&self, wish: RequestedBuild) -> Result<DockerfileDescription, String> {
        let mut board = BuildStatusTracker::new(&self.id);
        let RequestedBuild { mut order, files, .. } = wish;
        let mut sent = PendingContextsGuard { state: &self.state, ids: Vec::new() };
        self.definition(&mut board, &mut order, &files, &mut sent).await.map_err(|error| error.message)?;
        let (warnings, _) = checks(&self.state, &order).await.map_err(|failure| failure.message)?;
        called(&order, &warnings).map_err(|failure| failure.message)
    }

    async fn all(&self, wish: RequestedBuild) -> Result<BuildResult, String> {
        let mut board = BuildStatusTracker::new(&self.id);
        let RequestedBuild { mut order, files, numbers } = wish;
        let builds = &self.state.builds;
        let mut sent = PendingContextsGuard { state: &self.state, ids: Vec::new() };
        // The names of named contexts must be known from the beginning; their content is loaded later.
        for (name, _) in files.named.iter().chain(&files.fetched) {
            order.contexts.insert(name.clone(), ContextRef::Sent(String::new()));
        }
        self.definition(&mut board, &mut order, &files, &mut sent).await.map_err(|error| error.message)?;
        let (warnings, fail) = checks(&self.state, &order).await.map_err(|failure| failure.message)?;
        for warning in &warnings {
            let message = format!("{}: {}", warning.rule, warning.message);
            let event = hoist_build::BuildEvent::Warning { message, span: Some(warning.span) };
            (self.tell)(board.event(event, self.state.now()));
        }
        if fail && !warnings.is_empty() {
            return Err(BUILD_CHECKS_FAILED_MESSAGE.to_owned());
        }
        let (file, plans) = build::plans(&order).map_err(|error| error.to_string())?;
        let agents = self.inputs(&mut board, &mut order, &files, (&file, &plans), &mut sent).await;
        let _agents = agents.map_err(|error| error.message)?;
        let ignore: Vec<String> = order.ignore.lines().map(str::to_owned).collect();
        let outputs = order.outputs.clone();
        let caches: Vec<String> = order
            .cache_to
            .iter_mut()
            .filter(|location| location.kind == "local")
            .filter_map(|location| {
                // The client writes the tag into its index.
                location.options.remove("tag");
                location.options.get("dest").cloned()
            })
            .collect();
        let mut ordered = build::request(builds, order).map_err(|error| error.message)?;
        if let Some(session) = self.session.as_ref().filter(|session| session.offers(offers::CREDENTIALS_METHOD)) {
            ordered.request.logins = RegistryLogins::new(ClientLogins(Arc::clone(session)));
        }
        // From here on, the prepared build keeps the contexts alive.
        drop(sent);
        if let Some(context) = &mut ordered.request.context {
            context.ignore = ignore;
        }
        let (results, scratch) = (ordered.results.clone(), Arc::clone(&ordered.scratch));
        let mut run = RunningBuild::start(&self.state, builds, ordered);
        while let Some(event) = run.next().await {
            (self.tell)(board.event(event, self.state.now()));
        }
        // The message does not need the last lines of a command: the client shows them itself.
        let mut result = run.finish().await.map_err(|error| build::failure(&error).message)?;
        for (index, (output, path)) in outputs.iter().zip(&results).enumerate() {
            let (Some(path), Some(session)) = (path, &self.session) else { continue };
            let number = numbers.get(index).copied().unwrap_or(0);
            let local = *output == RequestedOutput::Local;
            let name = if local { "exporting to client directory" } else { "sending tarball" };
            self.run_auxiliary_step(&mut board, name, "copying files", async |_| match local {
                true => send::directory(session, number, path.clone()).await,
                false => send::file(session, number, path.clone()).await,
            })
            .await
            .map_err(|error| error.message)?;
        }
        // Local caches were written after the outputs.
        for (to, layout) in caches.iter().zip(results.iter().skip(outputs.len()).flatten()) {
            let session = self.session().map_err(|error| error.message)?;
            let send =
                async |_: &AuxiliaryStep| content::send(session, to, layout).await.map_err(ApiError::bad_request);
            let name = "exporting cache to client directory";
            let manifest = self.run_auxiliary_step(&mut board, name, "copying cache", send).await;
            let manifest = manifest.map_err(|error| format!("cannot write the cache {to}: {}", error.message))?;
            result.metadata.insert("cache.manifest".to_owned(), manifest);
        }
        drop(scratch);
        Ok(result)
    }

    /// Runs work that is reported to the client as a step.
    async fn run_auxiliary_step<T>(
        &self,
        board: &mut BuildStatusTracker,
        name: &str,
        what: &'static str,
        work: impl AsyncFnOnce(&AuxiliaryStep) -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let (errand, told) = board.begin_auxiliary_step(name, what, self.state.now());
        (self.tell)(told);
        let done = work(&errand).await;
        let error = done.as_ref().err().map(|error| error.message.as_str());
        (self.tell)(errand.end(error, self.state.now()));
        done
    }

    fn session(&self) -> Result<&Arc<BuildkitSession>, ApiError> {
        self.session.as_ref().ok_or_else(|| ApiError::bad_request("the build has no session to load its files from"))
    }

    /// Returns the session that provides a directory of the client.
    async fn session_of(&self, files: &BuildFileSources, dir: &str) -> Result<Arc<BuildkitSession>, ApiError> {
        match files.sessions.get(dir) {
            Some(id) => self.state.builds.sessions.find(id).await,
            None => self.session().cloned(),
        }
    }

    /// Loads the Dockerfile and `.dockerignore`.
    async fn definition(
        &self,
        board: &mut BuildStatusTracker,
        order: &mut BuildRequestBody,
        files: &BuildFileSources,
        sent: &mut PendingContextsGuard<'_>,
    ) -> Result<(), ApiError> {
        let name = files.filename.clone();
        order.dockerfile_name = name.rsplit('/').next().unwrap_or("Dockerfile").to_owned();
        if let Some(id) = &order.context {
            // The client has already uploaded the whole context.
            let context = self.state.builds.context(id)?;
            sent.ids.push(id.clone());
            return from_context(&context, &name, order);
        }
        if let Some(url) = &files.remote {
            let keep = order.args.get("BUILDKIT_CONTEXT_KEEP_GIT_DIR").is_some_and(|value| value == "1");
            let label = format!("[internal] load remote build context {url}");
            let fetch = async |_: &AuxiliaryStep| match url.strip_prefix(receive::SESSION_UPLOAD_URL_PREFIX) {
                Some(path) => receive::archive(self.session()?, path, &self.state.builds).await,
                None => build::fetch_context(&self.state, url, keep).await,
            };
            let dir = self.run_auxiliary_step(board, &label, "fetching", fetch).await?;
            let context = Arc::new(ReadyContext::Unpacked(dir));
            from_context(&context, &name, order)?;
            order.context = Some(sent.add(context));
            return Ok(());
        }
        let session = &self.session_of(files, &files.dockerfile).await?;
        let label = format!("[internal] load build definition from {}", order.dockerfile_name);
        let [beside, general] = ignore_file_names(&name);
        let mut texts = self
            .run_auxiliary_step(board, &label, "transferring dockerfile:", async |errand| {
                let wanted = [name.clone(), name.to_lowercase(), beside.clone()];
                let texts = receive::fetch_small_files(session, &files.dockerfile, &wanted).await?;
                let bytes = texts.values().map(|text| text.len() as u64).sum();
                (self.tell)(errand.report_bytes(bytes, true, self.state.now()));
                match texts.contains_key(&name) || (name == "Dockerfile" && texts.contains_key("dockerfile")) {
                    true => Ok(texts),
                    false => {
                        let message = format!("failed to read dockerfile: open {name}: no such file or directory");
                        Err(ApiError::bad_request(message))
                    }
                }
            })
            .await?;
        let found = texts.remove(&name).or_else(|| texts.remove("dockerfile")).unwrap_or_default();
        order.dockerfile = text(&order.dockerfile_name, &found)?;
        order.ignore = match texts.remove(&beside) {
            Some(found) => text(&beside, &found)?,
            None => {
                let session = &self.session_of(files, &files.context).await?;
                self.run_auxiliary_step(
                    board,
                    "[internal] load .dockerignore",
                    "transferring context:",
                    async |errand| {
                        let texts =
                            receive::fetch_small_files(session, &files.context, std::slice::from_ref(&general)).await?;
                        let bytes = texts.values().map(|text| text.len() as u64).sum();
                        (self.tell)(errand.report_bytes(bytes, true, self.state.now()));
                        texts.get(&general).map_or_else(|| Ok(String::new()), |found| text(&general, found))
                    },
                )
                .await?
            }
        };
        Ok(())
    }

    /// Loads the build's remaining inputs from the client.
    async fn inputs(
        &self,
        board: &mut BuildStatusTracker,
        order: &mut BuildRequestBody,
        files: &BuildFileSources,
        (file, plans): (&Dockerfile, &[StagePlan]),
        sent: &mut PendingContextsGuard<'_>,
    ) -> Result<Option<impl Sized + use<>>, ApiError> {
        let Some(session) = &self.session else { return Ok(None) };
        if order.context.is_none()
            && (plans.iter().any(|plan| uses_context(file, plan)) || self.may_be_triggered(plans).await)
        {
            let part = DirectorySelection { name: &files.context, excluded: patterns(&order.ignore), only: Vec::new() };
            let session = self.session_of(files, &files.context).await?;
            let context = self.directory(board, &session, "[internal] load build context", &part).await?;
            order.context = Some(sent.add(context));
        }
        for (name, dir) in &files.named {
            let session = &self.session_of(files, dir).await?;
            let ignored = receive::fetch_small_files(session, dir, &[".dockerignore".to_owned()]).await?;
            let ignored =
                ignored.get(".dockerignore").map_or(Ok(String::new()), |found| text(".dockerignore", found))?;
            let part = DirectorySelection { name: dir, excluded: patterns(&ignored), only: Vec::new() };
            let context = self.directory(board, session, &format!("[context {name}] load from client"), &part).await?;
            order.contexts.insert(name.clone(), ContextRef::Sent(sent.add(context)));
        }
        for (name, url) in &files.fetched {
            let fetch = async |_: &AuxiliaryStep| build::fetch_context(&self.state, url, false).await;
            let dir =
                self.run_auxiliary_step(board, &format!("[context {name}] load {url}"), "fetching", fetch).await?;
            let context = sent.add(Arc::new(ReadyContext::Unpacked(dir)));
            order.contexts.insert(name.clone(), ContextRef::Sent(context));
        }
        let mut caches = Vec::new();
        for location in std::mem::take(&mut order.cache_from) {
            caches.extend(match location.kind.as_str() {
                "local" => self.local_cache(board, session, location, sent).await?,
                _ => Some(location),
            });
        }
        order.cache_from = caches;
        let needs = SessionRequirements::for_plans(file, plans);
        order.secrets = offers::secrets(session, &needs.secrets).await?;
        let scratch = self.state.builds.scratch()?;
        let (sockets, agents) = offers::agents(session, &needs.agents, scratch.path()).await?;
        order.ssh = sockets;
        Ok(Some((agents, scratch)))
    }

    /// Fetches a cache from a directory of the client. If it cannot be used, warns the client and returns `None`.
    async fn local_cache(
        &self,
        board: &mut BuildStatusTracker,
        session: &BuildkitSession,
        mut location: CacheLocation,
        sent: &mut PendingContextsGuard<'_>,
    ) -> Result<Option<CacheLocation>, ApiError> {
        let from = location.options.get("src").cloned().unwrap_or_default();
        // The client has already looked up the tag in the directory's index.
        location.options.remove("tag");
        let digest = location.options.remove("digest").unwrap_or_default();
        let dir = self.state.builds.scratch()?;
        let label = format!("importing cache from client directory {from}");
        let fetch = async |_: &AuxiliaryStep| Ok(content::fetch(session, &from, &digest, dir.path()).await);
        if let Err(why) = self.run_auxiliary_step(board, &label, "fetching cache", fetch).await? {
            let message = format!("the cache {from} is not used: {why}");
            (self.tell)(board.event(hoist_build::BuildEvent::Warning { message, span: None }, self.state.now()));
            return Ok(None);
        }
        let context = sent.add(Arc::new(ReadyContext::Unpacked(dir)));
        location.options.insert("context".to_owned(), context);
        Ok(Some(location))
    }

    /// Returns whether a base image may have triggers (`ONBUILD`), which may copy anything.
    async fn may_be_triggered(&self, plans: &[StagePlan]) -> bool {
        for plan in plans {
            for index in &plan.order {
                if let StageOrigin::Image { reference, .. } = &plan.stages[*index].base {
                    match self.state.engine.images().get(reference).await {
                        Ok(image) if image.config.config.on_build.is_empty() => {}
                        _ => return true,
                    }
                }
            }
        }
        false
    }

    async fn directory(
        &self,
        board: &mut BuildStatusTracker,
        session: &BuildkitSession,
        label: &str,
        part: &DirectorySelection<'_>,
    ) -> Result<Arc<ReadyContext>, ApiError> {
        let lease = self
            .run_auxiliary_step(board, label, "transferring context:", async |errand| {
                let (mut total, mut told) = (0, 0);
                let count = |bytes: u64| {
                    total += bytes;
                    // Report once per MiB; more often would be unreadable.
                    if total - told > 1 << 20 {
                        told = total;
                        (self.tell)(errand.report_bytes(total, false, self.state.now()));
                    }
                };
                let lease = receive::directory(session, part, &self.state.builds.contexts, count).await?;
                (self.tell)(errand.report_bytes(total, true, self.state.now()));
                Ok(lease)
            })
            .await?;
        Ok(Arc::new(ReadyContext::Leased(lease)))
    }
}

/// Contexts stored until the build request takes them over. They are removed when this is dropped.
struct PendingContextsGuard<'s> {
    state: &'s ApiState,
    ids: Vec<String>,
}

impl PendingContextsGuard<'_> {
    fn add(&mut self, context: Arc<ReadyContext>) -> String {
        let id = self.state.builds.store_pending(PendingBuildData::Ready(context));
        self.ids.push(id.clone());
        id
    }
}

impl Drop for PendingContextsGuard<'_> {
    fn drop(&mut self) {
        for id in &self.ids {
            drop(self.state.builds.take(id));
        }
    }
}

fn from_context(context: &ReadyContext, name: &str, order: &mut BuildRequestBody) -> Result<(), ApiError> {
    order.dockerfile = build::read_context_file(context.path(), name)?;
    let ignore = build::read_ignore_file(context.path(), name)?;
    order.ignore = ignore.unwrap_or_default();
    Ok(())
}

fn text(name: &str, bytes: &Bytes) -> Result<String, ApiError> {
    text_file::decode(bytes).map_err(|error| ApiError::bad_request(format!("{name}, {error}")))
}

/// Returns whether a stage that is built reads the main context.
fn uses_context(file: &Dockerfile, plan: &StagePlan) -> bool {
    let reads = |sources: &[CopySource]| sources.iter().any(|source| matches!(source, CopySource::Path(_)));
    plan.order.iter().flat_map(|index| &file.instructions[plan.stages[*index].body.clone()]).any(|instruction| {
        match &instruction.kind {
            InstructionKind::Copy(copy) => copy.from.is_none() && reads(&copy.transfer.sources),
            InstructionKind::Add(add) => reads(&add.transfer.sources),
            InstructionKind::Run(run) => {
                run.mounts.iter().any(|mount| matches!(mount.kind, MountKind::Bind { from: None, .. }))
            }
            _ => false,
        }
    })
}

/// Converts `.dockerignore` to the patterns that the client's matcher expects.
fn patterns(text: &str) -> Vec<String> {
    let one = |line: &str| {
        if line.starts_with('#') {
            return None;
        }
        let line = line.trim();
        let (not, path) = match line.strip_prefix('!') {
            Some(rest) => ("!", rest.trim()),
            None => ("", line),
        };
        let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
        let path = parts.join("/");
        (!path.is_empty()).then(|| format!("{not}{path}"))
    };
    text.lines().filter_map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dockerignore_is_converted_to_client_patterns() {
        assert_eq!(patterns("# no\n\n /a/b/ \n!./c\n**/*.o\n"), ["a/b", "!c", "**/*.o"]);
    }
}
