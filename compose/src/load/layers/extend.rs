//! `extends`: merges a service over the one that it names, which may itself extend another one. Chains are followed in
//! a loop, and each service is merged only once.

use std::{
    collections::{HashMap, HashSet},
    path::{Path, PathBuf},
    rc::Rc,
};

use super::{FileContext, LayerLoader};
use crate::{
    diagnostic::{format_cycle, nearest},
    load::{
        discover::locate,
        merge::{merge_service, strip_resets},
        node::{Node, NodeEntries, SourceMark, Value},
        options::ConfigFile,
    },
};

/// The maximum number of values that all services may have together after `extends` is applied. Each service in a chain
/// contains the values of those before it.
const MAX_EXTENDED_VALUES: usize = 500_000;

/// The services of a file that others extend, in canonical form.
pub(super) struct ExtendedFile {
    path: PathBuf,
    services: NodeEntries,
    surroundings: FileContext,
}

/// Services that have already been merged, and the files that they come from.
#[derive(Default)]
pub(super) struct ExtendsCache {
    files: HashMap<PathBuf, Option<Rc<ExtendedFile>>>,
    /// The merged services; `None` for a service whose error was already reported.
    finished: HashMap<ExtendsLink, Option<Node>>,
    values: usize,
}

/// A service, identified by its file (`None`: the one that is being loaded) and its name.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct ExtendsLink {
    file: Option<PathBuf>,
    name: String,
}

/// The file that is being loaded.
struct CurrentFile<'a> {
    services: &'a NodeEntries,
    /// The services of the files before this one.
    earlier: Option<&'a NodeEntries>,
    surroundings: &'a FileContext,
}

impl CurrentFile<'_> {
    fn get(&self, name: &str) -> Option<&Node> {
        self.services.get(name).or_else(|| self.earlier?.get(name))
    }
}

impl LayerLoader<'_> {
    /// Replaces each service that extends another one by the merged result.
    pub(super) fn extend_services(&mut self, root: &mut Node, surroundings: &FileContext, earlier: Option<&Node>) {
        let Some(services) = root.as_map_mut().and_then(|map| map.get_mut("services")).and_then(Node::as_map_mut)
        else {
            return;
        };
        let extending: Vec<String> =
            services.iter().filter(|(_, node)| node.get("extends").is_some()).map(|(name, _)| name.clone()).collect();
        if extending.is_empty() {
            return;
        }
        let earlier = earlier.and_then(|tree| tree.get("services")).and_then(Node::as_map);
        let own = CurrentFile { services, earlier, surroundings };
        self.extensions.finished.retain(|link, _| link.file.is_some());
        for name in &extending {
            self.extend(ExtendsLink { file: None, name: name.clone() }, &own);
        }
        for name in extending {
            if let Some(Some(node)) = self.extensions.finished.remove(&ExtendsLink { file: None, name: name.clone() }) {
                services.insert(name, node);
            }
        }
    }

    /// Merges a service with everything that it extends.
    fn extend(&mut self, first: ExtendsLink, own: &CurrentFile<'_>) {
        let (mut link, mut from) = (first, None::<Rc<ExtendedFile>>);
        // The services in the chain, without their `extends`, and the location of that key.
        let mut chain: Vec<(ExtendsLink, Node, SourceMark)> = Vec::new();
        let mut on_the_way = HashSet::new();
        let mut base = loop {
            if let Some(known) = self.extensions.finished.get(&link) {
                break known.clone();
            }
            if on_the_way.contains(&link) {
                self.report_circle(&chain, &link);
                break None;
            }
            let found = from.as_ref().map_or_else(|| own.get(&link.name), |file| file.services.get(&link.name));
            let Some(mut service) = found.cloned() else { break None };
            let Some(extends) = service.as_map_mut().and_then(|map| map.shift_remove("extends")) else {
                break Some(service);
            };
            let next = self.target(&link.name, &extends, from.as_ref(), own);
            on_the_way.insert(link.clone());
            chain.push((link, service, extends.mark));
            match next {
                Some(next) => (link, from) = next,
                None => break None,
            }
        };
        for (link, service, mark) in chain.into_iter().rev() {
            base = base.and_then(|mut base| {
                strip_resets(&mut base);
                let merged = merge_service(&link.name, base, service, self.report);
                self.extensions.values += merged.size();
                if self.extensions.values > MAX_EXTENDED_VALUES {
                    let message =
                        format!("the services have more than {MAX_EXTENDED_VALUES} values after extends is applied");
                    self.report.error(mark, format!("service \"{}\": {message}", link.name));
                    return None;
                }
                Some(merged)
            });
            self.extensions.finished.insert(link, base.clone());
        }
    }

    /// Returns the service that `extends` names, and the file that it is in.
    fn target(
        &mut self,
        name: &str,
        extends: &Node,
        from: Option<&Rc<ExtendedFile>>,
        own: &CurrentFile<'_>,
    ) -> Option<(ExtendsLink, Option<Rc<ExtendedFile>>)> {
        let Some(service) = extends.get("service") else {
            self.report.error(extends.mark, format!("service \"{name}\": extends: the key \"service\" is missing"));
            return None;
        };
        let target = service.as_str()?.to_owned();
        let surroundings = from.map_or(own.surroundings, |file| &file.surroundings);
        let file = match extends.get("file").and_then(|file| Some((file.as_str()?, file.mark))) {
            None => from.cloned(),
            Some((file, mark)) => match locate(Path::new(file), &surroundings.directory, self.files) {
                Ok(path) => Some(self.extended_file(&path, mark, surroundings)?),
                Err(message) => {
                    self.report.error(mark, format!("service \"{name}\": extends: {message}"));
                    return None;
                }
            },
        };
        let services = file.as_ref().map_or(own.services, |file| &file.services);
        let is_there = file.as_ref().map_or_else(|| own.get(&target), |file| file.services.get(&target)).is_some();
        if !is_there {
            self.report_missing(name, &target, service.mark, services, file.as_ref().map(|file| &*file.path));
            return None;
        }
        Some((ExtendsLink { file: file.as_ref().map(|file| file.path.clone()), name: target }, file))
    }

    fn report_circle(&mut self, chain: &[(ExtendsLink, Node, SourceMark)], again: &ExtendsLink) {
        let called = |link: &ExtendsLink| match &link.file {
            Some(file) => format!("{} ({})", link.name, self.report.display_name(file).display()),
            None => link.name.clone(),
        };
        let names: Vec<String> = chain.iter().map(|(link, _, _)| called(link)).chain([called(again)]).collect();
        if let Some((_, _, mark)) = chain.iter().find(|(link, _, _)| link == again) {
            let message = format!("service \"{}\": extends forms a cycle: {}", again.name, format_cycle(&names));
            self.report.error(*mark, message);
        }
    }

    fn report_missing(
        &mut self,
        name: &str,
        target: &str,
        mark: SourceMark,
        services: &NodeEntries,
        file: Option<&Path>,
    ) {
        let place = file.map(|file| format!(" in {}", self.report.display_name(file).display())).unwrap_or_default();
        let hint = match nearest(target, services.keys().map(String::as_str)) {
            Some(near) => format!(", did you mean \"{near}\"?"),
            None => String::new(),
        };
        self.report.error(mark, format!("service \"{name}\": extends: there is no service \"{target}\"{place}{hint}"));
    }

    /// Returns the services of a file that others extend.
    fn extended_file(&mut self, path: &Path, mark: SourceMark, from: &FileContext) -> Option<Rc<ExtendedFile>> {
        if let Some(known) = self.extensions.files.get(path) {
            return known.clone();
        }
        let surroundings = self.within(path.parent().unwrap_or(Path::new("/")), from, from.environment.clone());
        let loaded = self.parse(&ConfigFile::Path(path.to_owned()), Some(mark)).map(|document| {
            let mut services = NodeEntries::new();
            for mut root in document.roots {
                // Only services can be extended; the rest of the file, including its `include`, is ignored.
                self.prepare(&mut root, &surroundings);
                let section = root.as_map_mut().and_then(|map| map.shift_remove("services"));
                if let Some(Value::Map(found)) = section.map(|node| node.value) {
                    services.extend(found);
                }
            }
            Rc::new(ExtendedFile { path: path.to_owned(), services, surroundings })
        });
        self.extensions.files.insert(path.to_owned(), loaded.clone());
        loaded
    }
}
