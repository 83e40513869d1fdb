//! Builds with a worker that runs nothing and only creates directories, so that builds of any length are quick.

use std::collections::{BTreeMap, HashSet};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use hoist_build::*;
use tokio_util::sync::CancellationToken;

/// The stack size for builds, which is smaller than that of the daemon's threads.
const BUILD_STACK_BYTES: usize = 512 << 10;

/// The result of a build.
#[derive(Debug, PartialEq)]
pub struct FuzzBuildResult {
    /// The image's configuration.
    pub config: serde_json::Value,
    /// The number of layers in the image.
    pub layers: usize,
    /// The number of commands that were run.
    pub ran: usize,
}

/// Builds with a small stack. Later builds in the same directory reuse the cache.
///
/// # Errors
/// Returns the builder's errors.
pub fn build(root: &Path, dockerfile: &str) -> Result<FuzzBuildResult, BuildError> {
    let work = || {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime =
            runtime.worker_threads(2).thread_stack_size(BUILD_STACK_BYTES).enable_all().build().expect("a runtime");
        runtime.block_on(async {
            let worker = DirectoryWorker::new(root);
            let ran = Arc::clone(&worker.ran);
            let options = BuilderOptions { root: root.join("build"), cache_limit: u64::MAX, parallel: 4 };
            let builder = Builder::open(options, worker).await.expect("cannot open the build cache");
            let request = BuildRequest {
                dockerfile: dockerfile.to_owned(),
                dockerfile_name: "Dockerfile".into(),
                ..BuildRequest::default()
            };
            let (events, _heard) = tokio::sync::mpsc::unbounded_channel();
            let result = builder.build(request, events, CancellationToken::new()).await?;
            Ok(FuzzBuildResult {
                config: serde_json::from_str(&result.image.unwrap_or_default()).expect("a configuration is JSON"),
                layers: result.manifest.unwrap_or_default().parse().expect("the worker gave a number"),
                ran: ran.load(Ordering::Relaxed),
            })
        })
    };
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(BUILD_STACK_BYTES).spawn_scoped(scope, work).expect("a thread");
        thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

struct DirectoryWorker {
    root: PathBuf,
    next: AtomicUsize,
    ran: Arc<AtomicUsize>,
}

impl DirectoryWorker {
    fn new(root: &Path) -> Self {
        for name in ["layers", "drafts", "empty"] {
            std::fs::create_dir_all(root.join(name)).expect("cannot create the directory");
        }
        let worker = Self { root: root.to_owned(), next: 0.into(), ran: Arc::default() };
        let last = worker.names().iter().filter_map(|name| name.parse::<usize>().ok()).max();
        worker.next.store(last.map_or(0, |last| last + 1), Ordering::Relaxed);
        worker
    }

    fn names(&self) -> Vec<String> {
        let layers = std::fs::read_dir(self.root.join("layers")).expect("the layers directory should exist").flatten();
        layers.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }
}

struct DirectoryLayer {
    name: String,
    path: PathBuf,
}

impl Drop for DirectoryLayer {
    fn drop(&mut self) {
        // A layer that was kept has already been moved away.
        let _ = std::fs::remove_dir_all(&self.path);
    }
}

impl DraftLayer for DirectoryLayer {
    fn name(&self) -> &str {
        &self.name
    }

    fn path(&self) -> PathBuf {
        self.path.clone()
    }

    fn work(&self) -> PathBuf {
        self.path.clone()
    }
}

impl BuildBackend for DirectoryWorker {
    type Draft = DirectoryLayer;

    async fn image(&self, _: ImageRequest, _: ProgressCallback) -> Result<BaseImage, BuildError> {
        never()
    }

    async fn draft(&self, _: &[PathBuf]) -> Result<DirectoryLayer, BuildError> {
        let name = self.next.fetch_add(1, Ordering::Relaxed).to_string();
        let path = self.root.join("drafts").join(&name);
        std::fs::create_dir(&path).expect("cannot create the directory");
        Ok(DirectoryLayer { name, path })
    }

    async fn draft_patch(&self, _: &[PathBuf], _: &str) -> Result<DirectoryLayer, BuildError> {
        never()
    }

    fn patch_base<'n>(&self, _: &'n str) -> Option<&'n str> {
        None
    }

    async fn join(&self, _: Vec<String>) -> Result<DirectoryLayer, BuildError> {
        self.draft(&[]).await
    }

    async fn keep(&self, draft: DirectoryLayer) -> Result<(), BuildError> {
        std::fs::rename(&draft.path, self.layer_path(&draft.name)).expect("cannot rename the directory");
        Ok(())
    }

    async fn release(&self, layers: Vec<String>) -> Result<u64, BuildError> {
        for name in layers {
            std::fs::remove_dir_all(self.layer_path(&name)).expect("a kept layer should exist");
        }
        Ok(0)
    }

    fn kept(&self) -> Result<Vec<String>, BuildError> {
        Ok(self.names())
    }

    fn in_images(&self) -> HashSet<String> {
        HashSet::new()
    }

    fn layer_path(&self, name: &str) -> PathBuf {
        self.root.join("layers").join(name)
    }

    async fn describe(&self, name: &str) -> Result<LayerDigest, BuildError> {
        Ok(LayerDigest { diff_id: Digest::of(name.as_bytes()), archive: 1, files: 1, blobs: BTreeMap::new() })
    }

    /// Returns the topmost layer instead of mounting all of them.
    async fn mount(&self, lower: Vec<PathBuf>, draft: Option<&DirectoryLayer>) -> Result<OwnedFd, BuildError> {
        let top = draft.map(DirectoryLayer::path).or_else(|| lower.first().cloned());
        let top = top.unwrap_or_else(|| self.root.join("empty"));
        Ok(std::fs::File::open(top).expect("the layer should exist").into())
    }

    async fn run(
        &self,
        _: RunRequest,
        _: &DirectoryLayer,
        _: OutputSink,
        _: CancellationToken,
    ) -> Result<i32, BuildError> {
        self.ran.fetch_add(1, Ordering::Relaxed);
        Ok(0)
    }

    async fn beginning(&self, _: std::fs::File) -> Result<(std::fs::File, Option<Vec<u8>>), BuildError> {
        never()
    }

    async fn unpack(&self, _: OwnedFd, _: PathBuf, _: std::fs::File, _: Option<(u32, u32)>) -> Result<(), BuildError> {
        never()
    }

    async fn store(&self, image: NewImage) -> Result<(String, String), BuildError> {
        let config = String::from_utf8(image.config).expect("a configuration is text");
        Ok((config, image.layers.len().to_string()))
    }

    async fn store_index(&self, _: NewIndex) -> Result<(String, String), BuildError> {
        never()
    }

    async fn save_index(&self, _: NewIndex, _: PathBuf) -> Result<(String, String), BuildError> {
        never()
    }

    async fn devices(&self, _: String) -> Result<NamedDevices, BuildError> {
        never()
    }

    fn cannot_run(&self, _: &str) -> Option<String> {
        None
    }

    async fn push(
        &self,
        _: String,
        _: RegistryLogins,
        _: (LayerCompressionOptions, PushMode),
        _: ProgressCallback,
    ) -> Result<String, BuildError> {
        never()
    }

    async fn save(
        &self,
        _: String,
        _: Vec<String>,
        _: (bool, LayerCompressionOptions),
        _: PathBuf,
    ) -> Result<(), BuildError> {
        never()
    }

    async fn archive(&self, _: OwnedFd, _: PathBuf) -> Result<(), BuildError> {
        never()
    }

    async fn read_cache(&self, _: ExternalCache, _: Platform) -> Result<Option<CacheDocument>, BuildError> {
        never()
    }

    async fn fetch_layer(
        &self,
        _: ExternalCache,
        _: LayerBlob,
        _: String,
        _: Vec<PathBuf>,
        _: ProgressCallback,
    ) -> Result<DirectoryLayer, BuildError> {
        never()
    }

    async fn put_layer(
        &self,
        _: ExternalCache,
        _: String,
        _: Option<LayerBlob>,
        _: (Compression, Option<i32>),
        _: ProgressCallback,
    ) -> Result<LayerBlob, BuildError> {
        never()
    }

    async fn put_cache(&self, _: ExternalCache, _: CacheDocument) -> Result<String, BuildError> {
        never()
    }

    async fn forget(&self, _: String) {}

    async fn download(
        &self,
        _: String,
        _: Option<BuildSecret>,
        _: PathBuf,
        _: ProgressCallback,
    ) -> Result<Option<i64>, BuildError> {
        never()
    }
}

fn never<T>() -> Result<T, BuildError> {
    Err(BuildError::Engine("this worker has only directories".into()))
}
