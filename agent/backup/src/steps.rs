//! Takes the steps that the leader asks for.

use std::{
    collections::{BTreeMap, VecDeque},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::Duration,
};

use hoist_engine::Engine;
use hoist_proto::spec::{BackupMode, BackupTarget, Claim, DataKind, backup_step::*};
use hoist_toolbox::blocking;
use hoist_volume::{COPY_FINGERPRINT_LABEL, CopyProgress, StagingDirectory};
use serde_json::Value;

use crate::{
    BackupError,
    baseline::BaselineFile,
    copy::{DataCopy, locate},
    download, drill, dump,
    repository::Repository,
    restic,
    session::{Progress, Session, lock},
    tags,
    upload::{BackupHistory, TreeUpload},
    writers::{FrozenWriters, running_users},
};

const OPEN_TARGET_TIMEOUT: Duration = Duration::from_secs(60);
const REMEMBERED_SESSIONS: usize = 256;
/// Earlier versions of restic change the target of a symbolic link that is not UTF-8.
const FIRST_VERSION_WITH_EXACT_LINKS: (u32, u32) = (0, 16);

/// This node's part of all backup jobs. Clones share the same state.
#[derive(Clone)]
pub struct NodeBackups {
    pub(crate) engine: Engine,
    cache: PathBuf,
    sessions: Arc<Mutex<Sessions>>,
    /// The copies that older leaders have asked for while services were stopped, by volume.
    pub(crate) staged: Arc<Mutex<BTreeMap<String, StagingDirectory>>>,
}

#[derive(Default)]
struct Sessions {
    open: BTreeMap<String, Arc<Session>>,
    /// A request may arrive after its job was given up.
    ended: VecDeque<String>,
}

impl NodeBackups {
    /// Removes what drills have left when the last daemon ended.
    #[hoist_toolbox::boxed]
    pub async fn open(engine: Engine, data_root: &Path) -> Self {
        drill::remove_containers(&engine, None).await;
        Self { engine, cache: data_root.join("restic-cache"), sessions: Arc::default(), staged: Arc::default() }
    }

    /// Creates a target's repository, or checks that the key opens the one that it has.
    ///
    /// # Errors
    /// Fails if restic does, or the target does not answer.
    #[hoist_toolbox::boxed]
    pub async fn open_target(&self, target: &BackupTarget, is_new: bool) -> Result<(), BackupError> {
        let repository = Repository { target, cache: &self.cache, progress: &Progress::default() };
        let opened = async { if is_new { repository.create().await } else { repository.check_key().await } };
        tokio::time::timeout(OPEN_TARGET_TIMEOUT, opened)
            .await
            .unwrap_or(Err(BackupError::SilentTarget(OPEN_TARGET_TIMEOUT)))
    }

    /// Returns the files of a volume as they were at one moment.
    ///
    /// # Errors
    /// Fails if its containers cannot be frozen, or the copy does not fit.
    #[hoist_toolbox::boxed]
    pub async fn copy_volume(&self, name: &str) -> Result<StagingDirectory, BackupError> {
        let store = self.engine.volumes().clone();
        let source = CopySource { kind: DataKind::Volume, source: name.to_owned(), mode: BackupMode::Freeze };
        let begun = blocking(move || DataCopy::begin(&store, &source, None, &CopyProgress::default())).await?;

        let frozen = FrozenWriters::freeze(&self.engine, vec![name.to_owned()]).await?;
        let finished = blocking(move || begun.finish(&CopyProgress::default())).await?;
        frozen.thaw(&self.engine).await?;

        match finished {
            DataCopy::Complete(staging) | DataCopy::Comparable { staging, .. } => Ok(staging),
            DataCopy::Live(_) | DataCopy::Begun { .. } => Err(BackupError::SessionLost),
        }
    }

    /// Returns the JSON of the step's answer.
    ///
    /// # Errors
    /// Says why the step was not taken.
    #[hoist_toolbox::boxed]
    pub async fn take(&self, request: BackupRequest) -> Result<Value, BackupError> {
        let BackupRequest { session: id, step } = request;
        let session = self.session(&id);
        session.heard.notify_one();

        // The outcome of an installation must be known, whatever has become of its session.
        if matches!(step, BackupStep::EndSession(_) | BackupStep::InstallDownloads(_)) {
            return self.answer(&session, id, step).await;
        }
        let answered = session.ended.run_until_cancelled(self.answer(&session, id, step)).await;
        answered.unwrap_or(Err(BackupError::SessionLost))
    }

    fn session(&self, id: &str) -> Arc<Session> {
        let mut sessions = lock(&self.sessions);
        if let Some(open) = sessions.open.get(id) {
            return open.clone();
        }

        let session = Arc::<Session>::default();
        if sessions.ended.iter().any(|ended| ended == id) {
            session.ended.cancel();
        } else {
            sessions.open.insert(id.to_owned(), session.clone());
            tokio::spawn(self.clone().end_without_leader(id.to_owned(), session.clone()));
        }
        session
    }

    async fn end_without_leader(self, id: String, session: Arc<Session>) {
        if session.ended.run_until_cancelled(session.leader_lost()).await.is_some() {
            tracing::info!(
                session = id,
                "giving up the work of a backup job, because the leader no longer asks for it"
            );
            self.end(id).await;
        }
    }

    async fn end(self, id: String) {
        let session = {
            let mut sessions = lock(&self.sessions);
            sessions.ended.push_front(id.clone());
            sessions.ended.truncate(REMEMBERED_SESSIONS);
            sessions.open.remove(&id)
        };

        let Some(session) = session else { return };
        session.ended.cancel();
        drill::remove_containers(&self.engine, Some(&id)).await;
        session.end().await;
    }

    pub(crate) fn repository<'a>(&'a self, session: &'a Session, target: &'a BackupTarget) -> Repository<'a> {
        Repository { target, cache: &self.cache, progress: &session.progress }
    }

    async fn answer(&self, session: &Arc<Session>, id: String, step: BackupStep) -> Result<Value, BackupError> {
        let engine = &self.engine;
        match step {
            BackupStep::PollSession(_) => Ok(PollSession::encode(session.progress.report())),
            BackupStep::EndSession(_) => self.close(id).await.map(EndSession::encode),
            BackupStep::ListSnapshots(call) => {
                self.repository(session, &call.target).content().await.map(ListSnapshots::encode)
            }
            BackupStep::PrepareCopies(call) => self.prepare(session, call).await.map(PrepareCopies::encode),
            BackupStep::FreezeWriters(call) => self.freeze(session, call).await.map(FreezeWriters::encode),
            BackupStep::FinishCopies(_) => finish_copies(session.clone()).await.map(FinishCopies::encode),
            BackupStep::ThawWriters(_) => {
                let frozen = lock(&session.frozen).take().ok_or(BackupError::SessionLost)?;
                frozen.thaw(engine).await.map(ThawWriters::encode)
            }
            BackupStep::MeasureCopy(call) => self.measure(session, &call.source).await.map(MeasureCopy::encode),
            BackupStep::UploadCopy(call) => self.upload(session, call).await.map(UploadCopy::encode),
            BackupStep::UploadState(call) => self.upload_state(session, call).await.map(UploadState::encode),
            BackupStep::ForgetSnapshots(call) => {
                session.progress.show("Removing old backups", 0, 0);
                self.repository(session, &call.target).forget(&call.ids).await.map(ForgetSnapshots::encode)
            }
            BackupStep::CheckTarget(call) => {
                self.repository(session, &call.target).check(call.slice).await.map(CheckTarget::encode)
            }
            BackupStep::DownloadSnapshot(call) => {
                let repository = self.repository(session, &call.target);
                download::download(engine, session, repository, call.clone()).await.map(DownloadSnapshot::encode)
            }
            BackupStep::InstallDownloads(call) => {
                download::install(engine, session, id, call.count).await.map(InstallDownloads::encode)
            }
            BackupStep::RunDrill(call) => drill::run(engine, session, &id, call).await.map(RunDrill::encode),
        }
    }

    async fn close(&self, id: String) -> Result<(), BackupError> {
        // It goes on if the leader stops waiting.
        tokio::spawn(self.clone().end(id.clone())).await.map_err(std::io::Error::from)?;
        Ok(self.engine.volumes().forget_installed_restore(&id)?)
    }

    pub(crate) async fn prepare(&self, session: &Session, call: PrepareCopies) -> Result<(), BackupError> {
        for source in call.sources {
            let name = source.source.clone();
            let store = self.engine.volumes().clone();
            if source.mode == BackupMode::Stop {
                self.check_stoppable(&name).await?;
            }

            let copy = match source.mode.clone() {
                BackupMode::Dump { service, command } => {
                    blocking(move || locate(&store, &source)).await?;
                    DataCopy::Complete(dump::dump(&self.engine, &name, &service, &command, &session.progress).await?)
                }
                _ => self.begin_copy(session, source, call.target.as_ref()).await?,
            };
            lock(&session.copies).insert(name, copy);
        }
        Ok(())
    }

    async fn begin_copy(
        &self,
        session: &Session,
        source: CopySource,
        target: Option<&BackupTarget>,
    ) -> Result<DataCopy, BackupError> {
        let name = source.source.clone();
        let file = target.and_then(|target| BaselineFile::new(&self.cache, &target.address, &name));
        let loading = file.clone().filter(|_| source.mode.has_moment());
        let baseline = blocking(move || loading?.load()).await;

        // The snapshot is nearly always there, so the copy does not wait for the check.
        let store = self.engine.volumes().clone();
        let files = session.progress.files.clone();
        let earlier = baseline.as_ref().map(|baseline| baseline.manifest.clone());
        let copying = blocking(move || DataCopy::begin(&store, &source, earlier, &files));
        let checking = async {
            let (baseline, target) = baseline.zip(target)?;
            self.repository(session, target).is_whole(&baseline.snapshot).await.then_some(baseline)
        };
        let (copy, baseline) = tokio::join!(copying, checking);

        let mut copy = copy?;
        let earlier = baseline.as_ref().map(|baseline| baseline.manifest.clone());
        lock(&session.histories).extend(file.map(|file| (name.clone(), BackupHistory { file, baseline })));

        let store = self.engine.volumes().clone();
        let files = session.progress.files.clone();
        blocking(move || copy.fill_omissions(&store, &name, earlier.as_deref(), &files).map(|()| copy)).await
    }

    async fn check_stoppable(&self, source: &str) -> Result<(), BackupError> {
        let users = running_users(&self.engine, source).await?;
        match users.into_iter().find(|user| Claim::of_container(&user.spec.labels).is_none()) {
            Some(plain) => Err(BackupError::NotStoppable { container: plain.name, data: source.to_owned() }),
            None => Ok(()),
        }
    }

    async fn freeze(&self, session: &Session, call: FreezeWriters) -> Result<(), BackupError> {
        let frozen = FrozenWriters::freeze(&self.engine, call.sources).await?;
        *lock(&session.frozen) = Some(frozen);
        Ok(())
    }

    async fn measure(&self, session: &Session, source: &str) -> Result<CopyFacts, BackupError> {
        let directory = directory_of(session, source)?;
        let files = session.progress.files.clone();
        let content = blocking(move || hoist_volume::survey(&directory, &files)).await?;

        let mut facts = CopyFacts { bytes: content.bytes, ..CopyFacts::default() };
        if let Ok(volume) = self.engine.volumes().inspect(source) {
            facts.labels = volume.labels;
            facts.labels.retain(|label, _| label != COPY_FINGERPRINT_LABEL && !label.starts_with("com.docker."));
        }
        if let Some(link) = content.odd_link
            && restic::version().await < Some(FIRST_VERSION_WITH_EXACT_LINKS)
        {
            facts.warnings.push(format!(
                "the link {} in {source} will come back changed, because its target is not UTF-8; install restic 0.16 or later",
                link.display()
            ));
        }
        Ok(facts)
    }

    async fn upload(&self, session: &Session, call: UploadCopy) -> Result<String, BackupError> {
        let source = &call.note.part.source;
        session.progress.show("Uploading", 0, 0);
        let repository = self.repository(session, &call.target);
        let tags = tags::of_note(&call.note);
        let id = match tree_upload(session, source) {
            Some(upload) => upload.store(repository, &tags).await?,
            None => repository.store(&directory_of(session, source)?, &tags, None).await?,
        };

        let copy = lock(&session.copies).remove(source);
        blocking(move || drop(copy)).await;
        Ok(id)
    }

    async fn upload_state(&self, session: &Session, call: UploadState) -> Result<String, BackupError> {
        let staging = self.engine.volumes().staging()?;
        let directory = staging.path().join(tags::STATE_TAG);
        fs_err::tokio::create_dir(&directory).await?;
        fs_err::tokio::write(directory.join("key"), format!("{}\n", call.key.0)).await?;
        fs_err::tokio::write(directory.join("swarm.snapshot"), call.snapshot).await?;

        self.repository(session, &call.target).store(&directory, &tags::of_state(&call.origin), None).await
    }
}

pub(crate) fn directory_of(session: &Session, source: &str) -> Result<PathBuf, BackupError> {
    lock(&session.copies).get(source).and_then(DataCopy::directory).ok_or(BackupError::SessionLost)
}

/// Returns the upload of a copy that can be compared with the last backup.
fn tree_upload(session: &Session, source: &str) -> Option<TreeUpload> {
    let history = lock(&session.histories).get(source).cloned()?;
    let copies = lock(&session.copies);
    let DataCopy::Comparable { original, staging, files } = copies.get(source)? else { return None };

    let history = BackupHistory { baseline: history.baseline.filter(|_| staging.keeps_exact_times()), ..history };
    Some(TreeUpload { original: original.clone(), directory: staging.data(), files: files.clone(), history })
}

async fn finish_copies(session: Arc<Session>) -> Result<(), BackupError> {
    blocking(move || {
        let begun = std::mem::take(&mut *lock(&session.copies));
        for (source, copy) in begun {
            let finished = copy.finish(&session.progress.files)?;
            lock(&session.copies).insert(source, finished);
        }
        Ok(())
    })
    .await
}
