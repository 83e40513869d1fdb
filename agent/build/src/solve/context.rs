//! The contexts of one build.

use std::{collections::BTreeMap, path::PathBuf};

use crate::dockerfile::IgnoreFile;
use crate::tree::ConfinedRoot;
use crate::{BuildError, BuildRequest, LocalContext, NamedContext};

/// A directory, and the rules for what is left out of it.
#[derive(Clone)]
pub(super) struct ContextSource {
    pub root: PathBuf,
    pub ignore: Option<IgnoreFile>,
    /// Whether layers may share the context's files.
    pub lasting: bool,
}

impl ContextSource {
    fn new(context: &LocalContext) -> Result<Self, BuildError> {
        let ignore = IgnoreFile::parse(".dockerignore", &context.ignore.join("\n"))?;
        let ignore = Some(ignore).filter(|ignore| !ignore.is_empty());
        Ok(Self { root: context.root.clone(), ignore, lasting: context.lasting })
    }

    pub(super) fn open(&self) -> Result<ConfinedRoot, BuildError> {
        ConfinedRoot::at(&self.root).map_err(|error| BuildError::io("open the context", &self.root, error))
    }
}

pub(super) struct BuildContexts {
    main: Option<ContextSource>,
    named: BTreeMap<String, ContextSource>,
}

impl BuildContexts {
    pub(super) fn new(request: &BuildRequest) -> Result<Self, BuildError> {
        let mut named = BTreeMap::new();
        for (name, context) in &request.contexts {
            if let NamedContext::Directory(context) = context {
                named.insert(name.clone(), ContextSource::new(context)?);
            }
        }
        Ok(Self { main: request.context.as_ref().map(ContextSource::new).transpose()?, named })
    }

    pub(super) fn get(&self, name: Option<&str>) -> Result<&ContextSource, BuildError> {
        match name {
            None => self.main.as_ref().ok_or_else(|| BuildError::Request("this build has no context".into())),
            Some(name) => self
                .named
                .get(name)
                .ok_or_else(|| BuildError::Request(format!("build context {name:?} does not exist"))),
        }
    }
}
