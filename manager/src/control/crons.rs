//! Creates, lists, pauses and removes scheduled jobs.

use std::collections::BTreeMap;

use hoist_proto::spec::{CronSpec, Queue, QueueCaller, RecurringJob};
use hoist_store::Tx;

use super::{ControlApi, ControlError, jobs::restrict};
use crate::jobs::{can_see, check, check_priority, holds, is_admin, owner, queue, read_schedule};

impl ControlApi {
    /// Adds a job that runs on a schedule; returns its name.
    ///
    /// # Errors
    /// Fails if the schedule, time zone or job is invalid, or if the name is already in use.
    #[hoist_toolbox::boxed]
    pub async fn add_cron(&self, caller: QueueCaller, mut spec: CronSpec) -> Result<String, ControlError> {
        self.inner.store.view(|tables| restrict(tables, &caller, &mut spec.request))?;
        self.identify_beneficiary(&caller, &spec.request).await?;
        if spec.request.spec.session.is_some() {
            return Err(ControlError::invalid("a session cannot have a schedule"));
        }
        let (schedule, zone) = read_schedule(&spec.schedule, &spec.zone).map_err(ControlError::invalid)?;
        let name = spec.request.spec.name.clone();
        if name.is_empty() {
            return Err(ControlError::invalid("a recurring job needs a name"));
        }
        self.inner
            .store
            .update(|tx| {
                let user = owner(tx, &caller, spec.request.user.as_deref())?;
                // A job that could never run is refused now, not when it is due.
                let mut checked = spec.request.spec.clone();
                check(tx, &mut checked, &user)?;
                check_priority(tx, &caller, &checked)?;
                let (queue, now) = (queue(tx)?, tx.now());
                if let Some(known) = queue.crons.get(&name) {
                    let whose = if can_see(tx, &caller, &known.user) { known.user.as_str() } else { "another user" };
                    return Err(ControlError::Conflict(format!(
                        "{whose}'s cron {name:?} already exists: choose another --name, or remove it with hoist job cron rm {name}"
                    )));
                }
                let cron = RecurringJob {
                    spec: spec.clone(),
                    user,
                    uid: caller.uid,
                    paused: false,
                    paused_by_admin: false,
                    created: now,
                    next: schedule.after(now, &zone),
                    last: None,
                    last_job: None,
                    missed: 0,
                    problem: String::new(),
                };
                tx.modify::<Queue>(&queue.id, |queue| {
                    queue.crons.insert(name.clone(), cron);
                })?;
                Ok(())
            })
            .await?;
        Ok(name)
    }

    /// Returns the scheduled jobs that the caller may see, by name.
    pub fn crons(&self, caller: &QueueCaller) -> BTreeMap<String, RecurringJob> {
        let mut crons = self.inner.store.view(|tables| {
            let mut crons = tables.queue().map(|queue| queue.crons.clone()).unwrap_or_default();
            crons.retain(|_, cron| can_see(tables, caller, &cron.user));
            crons
        });
        // Registry credentials are sent only to nodes, never to callers.
        crons.values_mut().for_each(|cron| cron.spec.request.spec.registry_auth = None);
        crons
    }

    /// Pauses or resumes a scheduled job. Runs that were missed during a pause are skipped.
    #[hoist_toolbox::boxed]
    pub async fn pause_cron(&self, caller: QueueCaller, name: &str, paused: bool) -> Result<(), ControlError> {
        self.change_cron(caller.clone(), name, |tx, queue, name, cron| {
            if !paused && cron.paused_by_admin && !is_admin(tx, &caller) {
                return Err(ControlError::Forbidden(format!(
                    "cannot resume cron {name}: an admin has paused it, and only an admin can resume it"
                )));
            }

            let paused_by_admin = paused && (cron.paused_by_admin || holds::binds_owner(tx, &caller, &cron.user));
            let now = tx.now();
            let next = match read_schedule(&cron.spec.schedule, &cron.spec.zone) {
                Ok((schedule, zone)) if !paused => schedule.after(now, &zone),
                _ => None,
            };
            tx.modify::<Queue>(&queue.id, |queue| {
                if let Some(cron) = queue.crons.get_mut(name) {
                    (cron.paused, cron.next) = (paused, next);
                    cron.paused_by_admin = paused_by_admin;
                }
            })?;
            Ok(())
        })
        .await
    }

    /// Removes a scheduled job; the jobs that it has created stay.
    #[hoist_toolbox::boxed]
    pub async fn remove_cron(&self, caller: QueueCaller, name: &str) -> Result<(), ControlError> {
        self.change_cron(caller, name, |tx, queue, name, _| {
            tx.modify::<Queue>(&queue.id, |queue| {
                queue.crons.remove(name);
            })?;
            Ok(())
        })
        .await
    }

    async fn change_cron(
        &self,
        caller: QueueCaller,
        name: &str,
        change: impl Fn(&mut Tx<'_>, &Queue, &str, &RecurringJob) -> Result<(), ControlError> + Sync,
    ) -> Result<(), ControlError> {
        self.inner
            .store
            .update(|tx| {
                let queue = queue(tx)?;
                let cron = queue.crons.get(name).filter(|cron| can_see(tx, &caller, &cron.user));
                let Some(cron) = cron else { return Err(ControlError::NoSuchCron(name.to_owned())) };
                if !is_admin(tx, &caller) && caller.user != cron.user {
                    return Err(ControlError::Forbidden(format!("cron {name} belongs to user {}", cron.user)));
                }
                change(tx, &queue, name, cron)
            })
            .await
    }
}
