//! Reads what targets have. One that cannot be read holds up none of the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use hoist_proto::{
    id::BackupJobId,
    spec::ProjectRole,
    spec::{BackupList, BackupState, BackupSummary, BackupTarget, CoveredPart, TargetContent},
};
use hoist_toolbox::chain;

use super::{
    catalog::{Catalog, CatalogEntry, Lineage},
    coverage,
    session::{BackupNodes, JobError, NodeSession},
    subject::Subject,
};
use crate::control::{ControlApi, ControlError};

/// How long other targets are waited for, once the likely ones have had what is looked for.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(10);
const MIN_ID_LENGTH: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Search {
    pub(super) catalog: Catalog,
    /// Names the targets that could not be read, and says why.
    pub(super) failures: Vec<String>,
}

impl Search {
    pub(super) fn find_id(&self, id: &str) -> Option<&CatalogEntry> {
        self.catalog.entries.iter().rfind(|entry| id.len() >= MIN_ID_LENGTH && entry.snapshot.id.starts_with(id))
    }

    fn has(&self, name: &str) -> bool {
        !matches!(self.catalog.find_subject(name), Ok(None)) || self.find_id(name).is_some()
    }

    pub(super) fn not_found(&self, name: &str) -> ControlError {
        match self.failures.is_empty() {
            true => ControlError::NoSuchBackup(name.to_owned()),
            false => ControlError::UnreadableTargets(self.failures.clone()),
        }
    }
}

/// Gives a volume's backups that name no service those that use it now.
fn add_owners(content: &mut TargetContent, parts: &[CoveredPart]) {
    let owners: BTreeMap<_, _> =
        parts.iter().rev().map(|covered| (&covered.part.source, &covered.part.owners)).collect();
    for part in content.data.iter_mut().map(|snapshot| &mut snapshot.note.part).filter(|part| part.owners.is_empty()) {
        part.owners = owners.get(&part.source).copied().cloned().unwrap_or_default();
    }
}

/// Returns the targets to which the policies send what has this name.
fn own_targets(name: &str, parts: &[CoveredPart]) -> BTreeSet<String> {
    let subject = Subject::find(name, &parts.iter().map(|covered| &covered.part).collect::<Vec<_>>()).ok().flatten();
    let named = parts.iter().filter(|covered| subject.as_ref().is_some_and(|subject| subject.covers(&covered.part)));
    named.filter_map(|covered| covered.policy.to.clone()).collect()
}

impl ControlApi {
    async fn read_target(
        &self,
        nodes: &impl BackupNodes,
        name: String,
        target: BackupTarget,
    ) -> (String, Result<TargetContent, JobError>) {
        let session = NodeSession::new(self, nodes, BackupJobId::random().to_string(), None);
        let content = session.list(&target).await;
        session.end().await;
        (name, content)
    }

    /// Reads one target or all. `wanted` is the name of what is looked for.
    pub(super) async fn search(
        &self,
        nodes: &impl BackupNodes,
        wanted: Option<&str>,
        only: Option<&str>,
    ) -> Result<Search, ControlError> {
        let targets = match only {
            Some(name) => vec![(name.to_owned(), self.backup_target(name)?)],
            None => self.backup_targets(),
        };
        let lineage = self.inner.store.view(Lineage::of);
        let parts = self.inner.store.view(coverage::all_parts);
        let likely = wanted.map(|name| own_targets(name, &parts)).unwrap_or_default();

        let count = targets.len();
        let mut silent: BTreeSet<String> = targets.iter().map(|(name, _)| name.clone()).collect();
        let mut answers: FuturesUnordered<_> =
            targets.into_iter().map(|(name, target)| self.read_target(nodes, name, target)).collect();

        let mut search = Search::default();
        loop {
            let answer = match silent.is_disjoint(&likely) && wanted.is_some_and(|name| search.has(name)) {
                true => tokio::time::timeout(STRAGGLER_TIMEOUT, answers.next()).await.unwrap_or_default(),
                false => answers.next().await,
            };
            let Some((name, content)) = answer else { break };

            silent.remove(&name);
            match content {
                Ok(mut content) => {
                    // Before older snapshots get owners by their names, which anyone can give to a volume.
                    content.data.retain(|snapshot| self.may_have_part(ProjectRole::View, &snapshot.note.part));
                    add_owners(&mut content, &parts);
                    search.catalog.add(&name, content.data, &lineage, self.inner.store.clock().now());
                }
                Err(error) => search.failures.push(format!("cannot read backup target {name}: {}", chain(&error))),
            }
        }

        search.failures.extend(
            silent.iter().map(|name| format!("backup target {name} has not answered yet; --from {name} waits for it")),
        );
        if count > 0 && search.failures.len() == count {
            return Err(ControlError::UnreadableTargets(search.failures));
        }
        Ok(search)
    }

    /// Returns the backups of some data, a service or a project, or all.
    pub async fn list_backups(
        &self,
        nodes: &impl BackupNodes,
        name: Option<&str>,
        target: Option<&str>,
    ) -> Result<BackupList, ControlError> {
        let Search { mut catalog, failures } = self.search(nodes, name, target).await?;
        if let Some(name) = name {
            let subject = catalog.find_subject(name)?;
            catalog.entries.retain(|entry| subject.as_ref().is_some_and(|subject| subject.covers(entry.part())));
        }

        let drills: BTreeMap<String, bool> = self
            .inner
            .store
            .view(|tables| tables.backup_reports().iter().flat_map(|report| report.drills.clone()).collect());
        let backups =
            catalog.entries.iter().map(|entry| summary(entry, drills.get(&entry.snapshot.id).copied())).collect();
        Ok(BackupList { backups, warnings: failures })
    }
}

fn summary(entry: &CatalogEntry, has_passed_drill: Option<bool>) -> BackupSummary {
    let state = match has_passed_drill {
        _ if !entry.is_complete => BackupState::Incomplete,
        _ if entry.set().is_suspect => BackupState::Suspect,
        Some(true) => BackupState::DrillPassed,
        Some(false) => BackupState::DrillFailed,
        None => BackupState::Stored,
    };

    BackupSummary {
        id: entry.snapshot.id.clone(),
        target: entry.target.clone(),
        volume: entry.part().name(),
        time: entry.set().moment,
        is_dump: entry.snapshot.note.is_dump,
        bytes: entry.snapshot.note.bytes,
        node: entry.part().node_name.clone(),
        origin: entry.set().origin.clone(),
        is_own: entry.is_own,
        state,
    }
}
