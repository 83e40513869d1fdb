//! The check of a job's owner before each start, with user databases that change, fail and hang.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::future::BoxFuture;
use hoist_proto::{
    id::NodeId,
    spec::{
        Job, JobChange, JobRequest, JobSpec, JobState, Node, ProjectEvent, QueueCaller, RunAs, UserAccount, UserKey,
        UserQuery, WaitCause,
    },
};
use serde_json::{Value, json};
use tokio::sync::mpsc::Sender;

use super::{
    expiry::JobExpiry,
    run::gated_pass,
    tests::{JobQueueFixture, caller, job},
};
use crate::{
    control::{CallerRecording, ControlApi, ImageSource, NoImages, RequiredImage, UserDirectory, UserLookupResult},
    jobs::owners::{OwnerGate, account_of},
    sweep::SweepTimer,
};

const ANN: u32 = 1001;
const BOB: u32 = 1002;
const STAFF: u32 = 50;
/// A group that logins have, but no user database lists.
const FROM_PAM: u32 = 44;

/// The accounts of the login node; the leader has none. The lookup of one without a home hangs.
#[derive(Clone)]
struct Accounts(NodeId, Arc<Mutex<BTreeMap<u32, UserAccount>>>);

impl UserDirectory for Accounts {
    fn look_up(&self, node: Option<Arc<Node>>, query: UserQuery) -> BoxFuture<'static, UserLookupResult> {
        let is_wanted =
            |one: &&UserAccount| [UserKey::Uid(one.uid), UserKey::Name(one.name.clone())].contains(&query.user);
        let found = self.1.lock().unwrap().values().find(is_wanted).cloned();

        match found.filter(|_| node.is_some_and(|node| node.id == self.0)) {
            Some(account) if account.home.is_empty() => Box::pin(std::future::pending()),
            found => Box::pin(std::future::ready(Ok(found))),
        }
    }
}

impl ImageSource for Accounts {
    fn ensure<'a>(
        &'a self,
        wanted: RequiredImage<'a>,
        events: &'a Sender<ProjectEvent>,
    ) -> BoxFuture<'a, Result<String, String>> {
        NoImages.ensure(wanted, events)
    }

    fn find<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Option<String>> {
        NoImages.find(image)
    }

    fn remove<'a>(&'a self, image: &'a str) -> BoxFuture<'a, Result<bool, String>> {
        NoImages.remove(image)
    }

    fn users(&self) -> Option<Arc<dyn UserDirectory>> {
        Some(Arc::new(self.clone()))
    }
}

fn account(name: &str, uid: u32) -> UserAccount {
    UserAccount {
        name: name.into(),
        uid,
        gid: uid,
        home: format!("/home/{name}"),
        gids: [uid, STAFF].into(),
        groups: ["staff".to_owned()].into(),
        is_in_socket_group: false,
    }
}

/// A queue with one GPU, and the users ann and bob in the group `staff`.
struct Lab {
    queue: JobQueueFixture,
    accounts: Accounts,
    gate: OwnerGate,
}

impl Lab {
    async fn new(rules: Value) -> Self {
        let mut queue = JobQueueFixture::new(1, 1).await;
        let users = [(ANN, account("ann", ANN)), (BOB, account("bob", BOB))];
        let accounts = Accounts(queue.control.nodes()[0].id.clone(), Arc::new(Mutex::new(users.into())));

        let store = queue.world.store.clone();
        queue.control = ControlApi::new(
            store,
            Default::default(),
            NodeId::random(),
            Arc::new(accounts.clone()),
            Default::default(),
        );
        let lab = Self { queue, gate: OwnerGate::new(accounts.users()), accounts };
        lab.set_rules(rules).await;
        lab
    }

    async fn set_rules(&self, mut rules: Value) {
        rules.as_object_mut().unwrap().entry("unprivileged").or_insert(json!(true));
        self.queue.control.set_queue_spec(caller("root"), serde_json::from_value(rules).unwrap()).await.unwrap();
    }

    fn put(&self, account: UserAccount) {
        self.accounts.1.lock().unwrap().insert(account.uid, account);
    }

    fn delete(&self, uid: u32) {
        self.accounts.1.lock().unwrap().remove(&uid);
    }

    async fn log_in(&self, uid: u32) -> QueueCaller {
        let is_privileged = self.accounts.1.lock().unwrap().get(&uid).is_some_and(|one| one.is_in_socket_group);
        let run_as = RunAs { uid, gid: uid, groups: vec![FROM_PAM, STAFF], ..RunAs::default() };
        let ids = QueueCaller { uid: Some(uid), run_as: (!is_privileged).then_some(run_as), ..QueueCaller::default() };
        self.queue.control.identify(ids, Some(self.accounts.0.clone()), CallerRecording::Required).await.unwrap()
    }

    async fn submit(&self, uid: u32, spec: JobSpec) {
        self.queue.control.submit(self.log_in(uid).await, JobRequest { spec, ..JobRequest::default() }).await.unwrap();
    }

    /// Runs passes for as long as the gate asks for them, and returns a job.
    async fn settled(&mut self, label: &str) -> Job {
        let store = &self.queue.world.store;
        for _ in 0..20 {
            gated_pass(
                store,
                &self.queue.uses,
                &mut SweepTimer::new("test"),
                &mut JobExpiry::default(),
                &mut self.gate,
            )
            .await
            .unwrap();
            if tokio::time::timeout(Duration::from_secs(20), self.gate.changed(store)).await.is_err() {
                return self.queue.get(label);
            }
        }
        panic!("the gate does not come to rest");
    }

    async fn assert_waits(&mut self, label: &str, reason: &str) {
        let status = self.settled(label).await.status;
        assert!(status.wait_cause == Some(WaitCause::Owner) && status.reason.contains(reason), "{reason}: {status:?}");
    }

    async fn assert_runs(&mut self, label: &str) {
        assert_eq!(self.settled(label).await.status.state, JobState::Running, "{}", self.queue.text());
    }
}

#[tokio::test(start_paused = true)]
async fn start_renews_listed_groups_and_keeps_those_of_the_login() {
    let mut lab = Lab::new(json!({})).await;
    lab.submit(ANN, job("train", 1)).await;
    lab.submit(7000, job("no-account", 0)).await;
    lab.put(UserAccount { gid: 100, gids: [100, 60].into(), ..account("ann", ANN) });

    let run_as = lab.settled("1").await.spec.container.run_as.clone().unwrap();
    assert_eq!((run_as.gid, run_as.groups), (100, vec![FROM_PAM, 60]));
    lab.assert_runs("2").await;
}

#[tokio::test(start_paused = true)]
async fn job_waits_while_a_right_is_withdrawn() {
    let mut lab = Lab::new(json!({})).await;
    lab.submit(ANN, JobSpec { priority: 5, project: Some("vision".into()), ..job("train", 1) }).await;

    for (rules, reason) in [
        (json!({ "unprivileged": false }), "closed to users without root"),
        (json!({ "partitions": [{ "name": "main", "users": ["@guests"] }] }), "does not allow user ann"),
        (json!({ "projects": { "vision": { "members": ["bob"] } } }), "not a member"),
        (json!({ "users": { "@staff": { "max_priority": 1 } } }), "--priority=1"),
    ] {
        lab.set_rules(rules).await;
        lab.assert_waits("1", reason).await;
    }

    let granted = JobChange { priority: Some(9), ..JobChange::default() };
    lab.queue.control.update_jobs(caller("root"), "1", granted).await.unwrap();
    lab.assert_runs("1").await;
}

#[tokio::test(start_paused = true)]
async fn job_for_another_user_needs_its_submitters_rights() {
    let mut lab = Lab::new(json!({ "admins": ["@staff"] })).await;
    let admin = UserAccount { is_in_socket_group: true, ..account("ann", ANN) };
    lab.put(admin.clone());
    let request = JobRequest { spec: job("train", 1), user: Some("guest".into()), ..JobRequest::default() };
    lab.queue.control.submit(lab.log_in(ANN).await, request).await.unwrap();

    lab.put(account("ann", ANN));
    lab.assert_waits("1", "group of the daemon's socket").await;
    lab.put(UserAccount { groups: [].into(), ..admin.clone() });
    lab.assert_waits("1", "no longer an admin").await;
    lab.put(admin);
    lab.assert_runs("1").await;
}

#[tokio::test(start_paused = true)]
async fn hanging_lookup_lets_other_users_go_first() {
    let mut lab = Lab::new(json!({})).await;
    lab.submit(ANN, JobSpec { priority: 1, ..job("first", 1) }).await;
    lab.submit(BOB, job("second", 1)).await;
    lab.put(UserAccount { home: String::new(), ..account("ann", ANN) });

    lab.assert_waits("1", "has not answered").await;
    lab.assert_runs("2").await;
}

#[tokio::test(start_paused = true)]
async fn reused_uid_or_name_inherits_nothing_unless_an_admin_confirms() {
    let mut lab = Lab::new(json!({})).await;
    lab.submit(ANN, job("of-ann", 0)).await;
    lab.submit(BOB, job("of-bob", 0)).await;
    lab.put(account("carl", ANN));
    lab.delete(BOB);
    lab.put(account("bob", 1003));

    for uid in [ANN, 1003] {
        assert!(lab.queue.control.jobs(&lab.log_in(uid).await).is_empty());
    }
    lab.assert_waits("1", "now belongs to carl").await;
    lab.assert_waits("2", "cannot find user 1002").await;

    lab.queue.control.hold_jobs(caller("root"), "1", false).await.unwrap();
    lab.assert_runs("1").await;
    assert_eq!(lab.queue.get("1").user, "carl");
}

#[tokio::test(start_paused = true)]
async fn own_entry_precedes_groups_and_defaults() {
    let users = json!({
        "ann": { "devices": 1 },
        "@alumni": { "devices": 2, "jobs": 2 },
        "@staff": { "devices": 3, "jobs": 3, "share": 3 },
        "*": { "devices": 4, "jobs": 4, "share": 4, "sessions": 4 },
    });
    let lab = Lab::new(json!({ "users": users })).await;
    lab.put(UserAccount { groups: ["staff", "alumni"].map(str::to_owned).into(), ..account("ann", ANN) });
    lab.log_in(ANN).await;

    let limits = lab.queue.world.store.view(|tables| account_of(tables, "ann"));
    assert_eq!([limits.devices, limits.jobs, limits.share, limits.sessions], [1, 2, 3, 4].map(Some));
}
