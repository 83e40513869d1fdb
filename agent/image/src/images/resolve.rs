//! Resolves a name at a registry to the image for a platform.

use hoist_oci::{AnyManifest, Digest, Index, Manifest, Platform};
use hoist_registry::{Error, RawManifest, Reference, Repository};

use super::ImageStore;
use super::lookup::find_name;

/// Maximum depth of indexes within indexes.
const MAX_INDEX_DEPTH: usize = 4;
/// Maximum number of documents that are read in search of an image.
const MAX_INDEX_DOCUMENTS: usize = 32;

/// The result of resolving a name at a registry for a platform.
pub(super) struct ResolvedManifest {
    /// The document that the name refers to: the index if there is one.
    pub top: RawManifest,
    /// The manifest of the chosen image.
    pub manifest: Manifest,
    pub document: RawManifest,
    /// Whether `top` is an index that lists the image itself.
    pub listed: bool,
}

impl ResolvedManifest {
    /// Returns the result for a name that refers to a single image.
    pub(super) fn image(document: RawManifest, manifest: Manifest) -> ResolvedManifest {
        ResolvedManifest { top: document.clone(), manifest, document, listed: false }
    }
}

impl ImageStore {
    /// Resolves a name for `platform`, or for this machine's.
    ///
    /// # Errors
    /// [`Error::NoPlatform`], or an error from the registry.
    pub(super) async fn resolve(
        &self,
        repository: &Repository,
        reference: &Reference,
        platform: Option<&Platform>,
    ) -> Result<ResolvedManifest, Error> {
        let top = self.top(repository, reference).await?;
        let index = match parse(&top, reference)? {
            AnyManifest::Image(manifest) => return Ok(ResolvedManifest::image(top, *manifest)),
            AnyManifest::Index(index) => index,
        };
        let host = Platform::host();
        let platform = platform.unwrap_or(&host);
        let (document, manifest) = self.find_in(repository, &index, platform).await?.map_err(|offered| {
            Error::NoPlatform { reference: reference.familiar(), platform: platform.to_string(), offered }
        })?;
        let listed = index.manifests.iter().any(|entry| entry.digest == document.digest);
        Ok(ResolvedManifest { top, manifest, document, listed })
    }

    /// Returns the document that a name refers to. For a name that is known locally, only the digest is requested at
    /// first: registries that limit pulls do not count this, and only a new document is fetched.
    async fn top(&self, repository: &Repository, reference: &Reference) -> Result<RawManifest, Error> {
        let wanted = wanted_tag(reference);
        if find_name(&self.inner.state.view(), reference).is_some()
            && let Some((digest, media_type)) = repository.head_manifest(&wanted).await?
        {
            let exact = reference.with_digest(digest.clone()).to_string();
            let known = self.inner.state.view().images.values().any(|image| image.digests.contains(&exact));
            if let Some(bytes) = self.document_here(&digest).filter(|_| known) {
                return Ok(RawManifest { bytes, media_type, digest });
            }
        }
        repository.manifest(&wanted).await
    }

    fn document_here(&self, digest: &Digest) -> Option<Vec<u8>> {
        self.inner.blobs.size(digest)?;
        self.inner.blobs.read(digest).ok()
    }

    /// Finds the image of an index that suits a platform best, also in indexes within it. The inner error lists the
    /// platforms that have images.
    pub(super) async fn find_in(
        &self,
        repository: &Repository,
        index: &Index,
        platform: &Platform,
    ) -> Result<Result<(RawManifest, Manifest), Vec<String>>, Error> {
        let mut offered = index.platforms();
        // The entries are reversed, as the next one is taken from the end.
        let inside = |index: &Index, depth: usize| {
            let candidates = index.candidates(platform).into_iter().rev();
            candidates.map(|entry| (depth, entry.clone())).collect::<Vec<_>>()
        };
        let mut waiting = inside(index, 1);
        for _ in 0..MAX_INDEX_DOCUMENTS {
            let Some((depth, entry)) = waiting.pop() else { return Ok(Err(offered)) };
            let document = match self.document_here(&entry.digest) {
                Some(bytes) => {
                    RawManifest { bytes, media_type: Some(entry.media_type.clone()), digest: entry.digest.clone() }
                }
                None => repository.manifest(&entry.digest.to_string()).await?,
            };
            let parsed = AnyManifest::parse(&document.bytes, Some(&entry.media_type));
            let what = || repository.reference().familiar();
            match parsed.map_err(|source| Error::Manifest { what: what(), source })? {
                AnyManifest::Image(manifest) => return Ok(Ok((document, *manifest))),
                AnyManifest::Index(inner) if depth < MAX_INDEX_DEPTH => {
                    offered.extend(inner.platforms());
                    waiting.extend(inside(&inner, depth + 1));
                }
                AnyManifest::Index(_) => {
                    return Err(Error::invalid(what(), format!("has indexes nested more than {MAX_INDEX_DEPTH} deep")));
                }
            }
        }
        Err(Error::invalid(
            repository.reference().familiar(),
            format!("has no image in its first {MAX_INDEX_DOCUMENTS} indexes"),
        ))
    }
}

pub(super) fn parse(document: &RawManifest, reference: &Reference) -> Result<AnyManifest, Error> {
    AnyManifest::parse(&document.bytes, document.media_type.as_deref())
        .map_err(|source| Error::Manifest { what: reference.familiar(), source })
}

/// Returns the digest if there is one, as it is exact, and the tag otherwise.
pub(super) fn wanted_tag(reference: &Reference) -> String {
    match reference.digest() {
        Some(digest) => digest.to_string(),
        None => reference.tag().unwrap_or(hoist_registry::DEFAULT_TAG).to_owned(),
    }
}
