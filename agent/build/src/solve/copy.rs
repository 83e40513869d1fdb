//! Runs `COPY`, `ADD` and `WORKDIR`.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hoist_toolbox::hex;
use hoist_toolbox::rooted_path;
use rustix::fs::FileType;
use sha2::{Digest, Sha256};

use super::downloads::DownloadedFile;
use super::patch::{PatchableFiles, is_plain_copy};
use super::repositories::ResolvedRepository;
use super::{GraphSolver, LayeredTree, blocking};
use crate::dockerfile::IgnoreFile;
use crate::graph::{CopyOp, FileOrigin, NodeId, WorkdirOp};
use crate::tree::{
    ConfinedRoot, CopyDestination, CopyListing, FileSelection, ModeChange, NoDigests, SelectOptions, can_be_patched,
    content_digests, copy, digest, find_owner, make_dirs, select, share, subtree, write_inline,
};
use crate::{BuildBackend, BuildError, BuildEvent, DraftLayer, GitSource};

/// The files that a `COPY` copies.
pub(super) struct SelectedFiles {
    /// One selection for each source, because some may be archives and others not.
    pub selections: Vec<Arc<FileSelection>>,
    /// The digest of all names and contents.
    pub digest: String,
    pub downloads: Vec<DownloadedFile>,
    pub repositories: Vec<ResolvedRepository>,
    pub patchable: Option<PatchableFiles>,
}

impl<W: BuildBackend> GraphSolver<W> {
    /// Returns what a step copies; determined only once.
    pub(super) async fn selected_files(
        self: &Arc<Self>,
        id: NodeId,
        copy: &CopyOp,
    ) -> Result<Arc<SelectedFiles>, BuildError> {
        self.selected[id].get_or_try_init(|| self.choose(id, copy)).await.cloned()
    }

    async fn choose(self: &Arc<Self>, id: NodeId, copy: &CopyOp) -> Result<Arc<SelectedFiles>, BuildError> {
        let mut downloads = Vec::new();
        let mut repositories = Vec::new();
        for remote in &copy.remote {
            match GitSource::parse(&remote.url)?.filter(|_| remote.git) {
                Some(source) => repositories.push(self.repository(source, remote).await?),
                None => downloads.push(self.download(id, remote).await?),
            }
        }
        let mut hasher = Sha256::new();
        for repository in &repositories {
            hasher.update(repository.identity().as_bytes());
        }
        for download in &downloads {
            // The file name matters, as it is used if the destination is a directory.
            hasher.update(download.name.as_bytes());
            hasher.update(download.digest.as_bytes());
            hasher.update(download.modified.unwrap_or_default().to_le_bytes());
        }
        let exclude = IgnoreFile::from_patterns(copy.exclude.iter().map(String::as_str))
            .map_err(|error| BuildError::Request(error.to_string()))?;
        let exclude = Some(exclude).filter(|exclude| !exclude.is_empty());
        let (sources, parents) = (copy.sources.clone(), copy.parents);
        let is_plain = is_plain_copy(copy);
        let (selections, content, patchable) = if sources.is_empty() {
            (Vec::new(), String::new(), None)
        } else {
            let (root, ignore, context) = self.open(&copy.from).await?;
            let shared = Arc::clone(&self.shared);
            blocking(move || {
                let mut selections = Vec::new();
                let mut patchable = None;
                let mut hasher = Sha256::new();
                for source in &sources {
                    let wish = SelectOptions {
                        sources: std::slice::from_ref(source),
                        parents,
                        ignore: ignore.as_ref(),
                        exclude: exclude.as_ref(),
                    };
                    let selection = Arc::new(select(&root, &wish)?);
                    let files = if context {
                        content_digests(&root, &selection.items, &shared.cache.files())?
                    } else {
                        content_digests(&root, &selection.items, &NoDigests)?
                    };
                    hasher.update(digest(&root, &selection.items, !context, &files)?.as_bytes());

                    if is_plain && can_be_patched(&selection) {
                        let listing = Arc::new(CopyListing::of(&root, &selection.items, &files)?);
                        patchable = Some(PatchableFiles { selection: Arc::clone(&selection), listing });
                    }
                    selections.push(selection);
                }
                Ok((selections, hex(&hasher.finalize()), patchable))
            })
            .await?
        };
        hasher.update(content.as_bytes());
        Ok(Arc::new(SelectedFiles { selections, digest: hex(&hasher.finalize()), downloads, repositories, patchable }))
    }

    /// Opens the source of files; returns whether it is a context.
    pub(super) async fn open(
        self: &Arc<Self>,
        from: &FileOrigin,
    ) -> Result<(ConfinedRoot, Option<IgnoreFile>, bool), BuildError> {
        match from {
            FileOrigin::Context(name) => {
                let source = self.contexts.get(name.as_deref())?;
                Ok((source.open()?, source.ignore.clone(), true))
            }
            FileOrigin::Tree(None) => Ok((self.empty_root()?, None, false)),
            FileOrigin::Tree(Some(id)) => {
                let tree = self.trees[*id].get();
                let tree = tree.ok_or_else(|| {
                    BuildError::Engine("the files of a stage were requested before it was built".into())
                })?;
                Ok((self.mount(tree).await?, None, false))
            }
        }
    }

    /// Returns whether layers may share the files of a source.
    pub(super) fn is_lasting(&self, from: &FileOrigin) -> Result<bool, BuildError> {
        match from {
            FileOrigin::Context(name) => Ok(self.contexts.get(name.as_deref())?.lasting),
            FileOrigin::Tree(_) => Ok(false),
        }
    }

    /// Mounts a tree for reading.
    pub(crate) async fn mount(&self, tree: &LayeredTree) -> Result<ConfinedRoot, BuildError> {
        let dirs = self.dirs(tree);
        if dirs.is_empty() {
            return self.empty_root();
        }
        Ok(ConfinedRoot::new(self.shared.worker.mount(dirs, None).await?))
    }

    /// Opens the root of a stage without files: `scratch`, or one whose patterns have matched nothing.
    fn empty_root(&self) -> Result<ConfinedRoot, BuildError> {
        let empty = self.shared.scratch.join("empty");
        let fail = |error| BuildError::io("open", &empty, error);
        fs_err::create_dir_all(&empty).map_err(fail)?;
        ConfinedRoot::at(&empty).map_err(fail)
    }

    /// Returns the digest of a part of a context, as a mount shows it.
    pub(super) async fn context_digest(
        self: &Arc<Self>,
        name: Option<String>,
        path: String,
    ) -> Result<String, BuildError> {
        let source = self.contexts.get(name.as_deref())?.clone();
        let shared = Arc::clone(&self.shared);
        blocking(move || {
            let root = source.open()?;
            let path = rooted_path::relative(&path);
            let missing = |_| BuildError::NotFound(format!("{:?} was not found in the context", path.display()));
            root.stat(&path).map_err(missing)?;
            let items = subtree(&root, &path, source.ignore.as_ref())?;
            let files = content_digests(&root, &items, &shared.cache.files())?;
            digest(&root, &items, true, &files)
        })
        .await
    }

    pub(super) async fn copy(
        self: &Arc<Self>,
        id: NodeId,
        step: &CopyOp,
        parent: &LayeredTree,
    ) -> Result<Option<W::Draft>, BuildError> {
        let chosen = self.selected_files(id, step).await?;
        let below = self.dirs(parent);
        let context = matches!(step.from, FileOrigin::Context(_));
        let owner = match &step.chown {
            Some(text) => Some(self.owner(&format!("--chown={text}"), text, &below).await?),
            None if context => Some((0, 0)),
            None => None,
        };
        // A linked layer is independent of the layers below, except for the parents of its destination.
        let (lower, looks) = if step.link {
            (Vec::new(), self.parent_dir_attributes(below.clone(), &step.destination).await?)
        } else {
            (below.clone(), HashMap::new())
        };
        let to = CopyDestination {
            path: PathBuf::from(&step.destination),
            directory: step.directory,
            owner,
            mode: step.chmod.as_deref().and_then(ModeChange::parse),
            below: looks,
            xattrs: !context,
            latest: self.request.source_date_epoch,
            ..CopyDestination::default()
        };
        if let Some(patch) = self.patch(id, step, parent, &to).await? {
            return Ok(Some(patch));
        }

        let draft = self.shared.worker.draft(&below).await?;
        let tree = Arc::new(ConfinedRoot::new(self.shared.worker.mount(lower, Some(&draft)).await?));
        let mut left = Vec::new();
        if !step.sources.is_empty() {
            let (from, _, _) = self.open(&step.from).await?;
            let from = Arc::new(from);
            let lasting = self.is_lasting(&step.from)?;
            for selection in &chosen.selections {
                let found = selection.sources;
                // Each match may be an archive, or give the destination its kind: a directory makes it one.
                let may_overwrite = found > 1 && !to.directory && !tree.is_dir(&to.path);
                let parts = if may_overwrite || (step.unpack && found > 1) {
                    selection.split().into_iter().map(Arc::new).collect()
                } else {
                    vec![Arc::clone(selection)]
                };
                // Another source may overwrite the same files.
                let share = lasting && chosen.selections.len() == 1 && parts.len() == 1;
                let to = CopyDestination { share, ..to.clone() };
                for part in parts {
                    // A pattern without matches does not create the directory either.
                    if part.items.is_empty()
                        || (step.unpack
                            && self.unpack_if_archive(&from, &part, &tree, (&to, step.chown.is_some())).await?)
                    {
                        continue;
                    }
                    let (from, tree, to) = (Arc::clone(&from), Arc::clone(&tree), to.clone());
                    let cancel = self.cancel.clone();
                    let copied = blocking(move || copy(&from, &part, &tree, &to, &|| cancel.is_cancelled()));
                    left.extend(copied.await?);
                }

                if may_overwrite && !tree.is_dir(&to.path) {
                    let message = format!(
                        "the pattern matches {found} files, and {} is the last of them; to copy all, end the destination with /",
                        step.destination
                    );
                    self.tell(BuildEvent::Warning { message, span: Some(self.graph.nodes[id].span) });
                }
            }
        }
        for inline in &step.inline {
            let (inline, tree, to) = (inline.clone(), Arc::clone(&tree), to.clone());
            // The current time is not used, so that the same text creates the same layer.
            blocking(move || write_inline(&tree, &to, &inline.name, inline.content.as_bytes(), 0o644, 0)).await?;
        }
        for repository in &chosen.repositories {
            self.add_repository(repository, &step.exclude, &tree, &to).await?;
        }
        for download in &chosen.downloads {
            self.add_download(download, &tree, (&to, step.chown.is_some())).await?;
        }
        drop(tree);
        if !left.is_empty() {
            let layer = draft.path();
            blocking(move || share(&left, &layer)).await?;
        }
        Ok(Some(draft))
    }

    /// Returns the owner and mode of each parent directory of a destination, as they are in the layers below.
    pub(super) async fn parent_dir_attributes(
        &self,
        below: Vec<PathBuf>,
        place: &str,
    ) -> Result<HashMap<PathBuf, (u32, u32, u32)>, BuildError> {
        if below.is_empty() {
            return Ok(HashMap::new());
        }
        let root = ConfinedRoot::new(self.shared.worker.mount(below, None).await?);
        let mut looks = HashMap::new();
        let mut at = PathBuf::new();
        for part in &rooted_path::relative(place) {
            at.push(part);
            match root.lstat(&at) {
                Ok(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                    looks.insert(at.clone(), (stat.st_uid, stat.st_gid, stat.st_mode & 0o7777));
                }
                // Below a link or a file the path leads elsewhere.
                _ => break,
            }
        }
        Ok(looks)
    }

    /// Returns a user and group, looked up in a tree if they are names; `asked` is the instruction or flag that names
    /// them.
    async fn owner(&self, asked: &str, text: &str, dirs: &[PathBuf]) -> Result<(u32, u32), BuildError> {
        let (user, group) = text.split_once(':').unwrap_or((text, ""));
        if let (Ok(uid), Ok(gid)) = (user.parse(), if group.is_empty() { user } else { group }.parse()) {
            return Ok((uid, gid));
        }
        if dirs.is_empty() {
            return Err(BuildError::NotFound(format!("{asked}: there is no /etc/passwd yet; use numeric IDs")));
        }
        let root = ConfinedRoot::new(self.shared.worker.mount(dirs.to_vec(), None).await?);
        let (asked, text) = (asked.to_owned(), text.to_owned());
        blocking(move || find_owner(&root, &asked, &text)).await
    }

    /// Unpacks a source if it is an archive; otherwise returns false.
    async fn unpack_if_archive(
        &self,
        from: &ConfinedRoot,
        selection: &FileSelection,
        tree: &ConfinedRoot,
        to: (&CopyDestination, bool),
    ) -> Result<bool, BuildError> {
        let [item] = selection.items.as_slice() else { return Ok(false) };
        if !selection.single_file {
            return Ok(false);
        }
        let flags = rustix::fs::OFlags::RDONLY | rustix::fs::OFlags::NONBLOCK | rustix::fs::OFlags::NOFOLLOW;
        let Ok(file) = from.open(&item.source, flags) else { return Ok(false) };
        let file = std::fs::File::from(file);
        let (file, archive) = self.archive(file).await?;
        if !archive {
            return Ok(false);
        }
        self.unpack(file, tree, to).await.map(|()| true)
    }

    /// Unpacks an archive. `chown` is set if `--chown` was given; otherwise the archive's own owners are kept.
    pub(super) async fn unpack(
        &self,
        file: std::fs::File,
        tree: &ConfinedRoot,
        (to, chown): (&CopyDestination, bool),
    ) -> Result<(), BuildError> {
        make_dirs(tree, &to.path, to.owner.unwrap_or((0, 0)))?;
        let base = tree.resolve(&to.path).map_err(|error| BuildError::io("open", &to.path, error))?;
        let fd = tree.fd().try_clone_to_owned().map_err(|error| BuildError::io("open", &to.path, error))?;
        self.shared.worker.unpack(fd, rooted_path::relative(&base), file, to.owner.filter(|_| chown)).await
    }

    pub(super) async fn workdir(&self, dir: &WorkdirOp, parent: &LayeredTree) -> Result<Option<W::Draft>, BuildError> {
        let lower = self.dirs(parent);
        if !lower.is_empty() {
            let root = ConfinedRoot::new(self.shared.worker.mount(lower.clone(), None).await?);
            if root.is_dir(Path::new(&dir.path)) {
                return Ok(None);
            }
        }
        let owner = match dir.user.as_str() {
            "" => (0, 0),
            user => match self.owner(&format!("USER {user}"), user, &lower).await {
                // Nothing runs as that user yet, and perhaps nothing will.
                Err(BuildError::NotFound(_)) => (0, 0),
                other => other?,
            },
        };
        let draft = self.shared.worker.draft(&lower).await?;
        let root = ConfinedRoot::new(self.shared.worker.mount(lower, Some(&draft)).await?);
        let path = PathBuf::from(&dir.path);
        blocking(move || make_dirs(&root, &path, owner)).await?;
        Ok(Some(draft))
    }
}
