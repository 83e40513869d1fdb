//! Finds out who makes a request to the queue.

use std::{collections::BTreeSet, time::Duration};

use hoist_proto::{
    id::NodeId,
    protocol::Protocol,
    spec::{CallerAccount, JobLogin, JobRequest, JobSpec, QueueAccess, QueueCaller, ServiceSpec, UserKey},
};
use hoist_store::Tables;

use super::{ControlApi, job_of};
use crate::{
    control::ControlError,
    jobs::{
        is_admin,
        owners::{
            registry::{self, NameConflict},
            verdict,
        },
    },
    users::{self, UserAnswer, UserAtNode},
};

/// A request that only reads is answered even if the cluster cannot store anything.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

/// Whether a request stores what it has found out about its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallerRecording {
    /// Another manager leads.
    Never,
    IfPossible,
    /// The request may change jobs, and the rules must be applied to the caller's present groups.
    Required,
}

impl ControlApi {
    /// Completes a caller of whom only the ids are known. `origin` is the node that they use, if not this one.
    ///
    /// # Errors
    /// Fails if the user database does not answer and the queue has never seen the caller.
    #[hoist_toolbox::boxed]
    pub async fn identify(
        &self,
        caller: QueueCaller,
        origin: Option<NodeId>,
        recording: CallerRecording,
    ) -> Result<QueueCaller, ControlError> {
        let Some(uid) = caller.uid.filter(|uid| *uid != 0) else { return Ok(caller) };
        let Some(answer) = self.look_up_caller(uid, origin).await else { return Ok(caller) };

        match recording {
            CallerRecording::Never => {}
            CallerRecording::IfPossible => drop(tokio::time::timeout(RECORD_TIMEOUT, self.record_user(&answer)).await),
            CallerRecording::Required => self.record_user(&answer).await?,
        }
        self.inner.store.view(|tables| identified(tables, caller, uid, &answer))
    }

    /// Checks that the owner of a running job may open a new connection to its container.
    ///
    /// # Errors
    /// Fails if the job has rights that its owner has lost, or if that cannot be found out.
    #[hoist_toolbox::boxed]
    pub async fn check_entry(&self, container: &str) -> Result<(), ControlError> {
        let store = &self.inner.store;
        let Some(job) = store.view(|tables| job_of(tables, container).cloned()) else { return Ok(()) };
        let Some(whom) = verdict::submitter(job.uid, &job.spec) else { return Ok(()) };
        let Some(answer) = self.look_up(whom).await else { return Ok(()) };

        let checked = store.view(|tables| verdict::check_entry(tables, &job, &answer));
        checked.map_err(|why| ControlError::Forbidden(format!("cannot connect to job {}: {why}", job.label())))
    }

    /// Records the groups of the user for whom an admin submits a job, so that the right rules apply to the request.
    pub(in crate::control) async fn identify_beneficiary(
        &self,
        caller: &QueueCaller,
        request: &JobRequest,
    ) -> Result<(), ControlError> {
        let whom = self.inner.store.view(|tables| {
            let user = request.user.as_ref().filter(|_| is_admin(tables, caller))?;
            verdict::beneficiary(tables, user, caller.uid, &request.spec)
        });

        let Some(whom) = whom else { return Ok(()) };
        let Some(answer) = self.look_up(whom).await else { return Ok(()) };
        self.record_user(&answer).await
    }

    /// Records the groups of the users to whom services charge their replicas.
    pub(in crate::control) async fn identify_queue_users(&self, services: &[&ServiceSpec]) -> Result<(), ControlError> {
        let users: BTreeSet<&String> =
            services.iter().filter_map(|service| service.task.queue.as_ref()?.user.as_ref()).collect();

        for user in users {
            let whom = self.inner.store.view(|tables| verdict::beneficiary(tables, user, None, &JobSpec::default()));
            if let Some(whom) = whom
                && let Some(answer) = self.look_up(whom).await
            {
                self.record_user(&answer).await?;
            }
        }
        Ok(())
    }

    /// Asks the caller's node, and this one if that has no account for them.
    async fn look_up_caller(&self, uid: u32, origin: Option<NodeId>) -> Option<UserAnswer> {
        let ask = |node: NodeId| self.look_up(UserAtNode { user: UserKey::Uid(uid), node: Some(node) });
        let own = self.inner.node.clone();

        // Older managers take names from their own machine, and all managers must agree.
        let is_supported = self.inner.store.view(|tables| tables.protocol() >= Protocol::SHARED_LAB);
        let Some(origin) = origin.filter(|origin| is_supported && *origin != own) else { return ask(own).await };

        let there = ask(origin).await?;
        if there.account().is_some() {
            return Some(there);
        }
        ask(own).await.filter(|here| here.account().is_some()).or(Some(there))
    }

    async fn look_up(&self, whom: UserAtNode) -> Option<UserAnswer> {
        let directory = self.inner.images.users()?;
        Some(self.inner.store.view(|tables| users::look_up(tables, &*directory, &whom)).await)
    }

    async fn record_user(&self, answer: &UserAnswer) -> Result<(), ControlError> {
        if self.inner.store.view(|tables| registry::is_news(tables, answer, NameConflict::TakeOver)) {
            self.inner.store.update(|tx| registry::record(tx, answer, NameConflict::TakeOver)).await?;
        }
        Ok(())
    }
}

fn identified(
    tables: &Tables,
    caller: QueueCaller,
    uid: u32,
    answer: &UserAnswer,
) -> Result<QueueCaller, ControlError> {
    let (user, account) = match &answer.result {
        Ok(Some(account)) => {
            (registry::recorded_name(tables, account), CallerAccount::InGroups(account.groups.clone()))
        }
        result => match (registry::remembered_name(tables, uid), result) {
            (Some(user), _) => (user, CallerAccount::Unavailable),
            (None, Ok(_)) => (uid.to_string(), CallerAccount::Unchecked),
            (None, Err(why)) => {
                return Err(ControlError::Precondition(format!("cannot look up user {uid}: {why}; try again later")));
            }
        },
    };

    let access = match answer.account() {
        _ if caller.run_as.is_some() => QueueAccess::Unprivileged,
        Some(account) if account.is_in_socket_group => QueueAccess::SocketGroup,
        _ => QueueAccess::Other,
    };
    let login = JobLogin { node: answer.node.clone(), access, ..JobLogin::default() };
    Ok(QueueCaller { user, account, login: (tables.protocol() >= Protocol::SHARED_LAB).then_some(login), ..caller })
}
