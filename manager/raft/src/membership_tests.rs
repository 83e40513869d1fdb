//! Changes of membership and of the leader among managers whose time passes only when the test says so.

use std::{cell::Cell, sync::mpsc};

use hoist_proto::clock;
use hoist_store::{Proposer as _, Store};

use crate::{
    LogBootstrap, Raft, RaftNodeConfig, RaftTransport, SimulatedDisk, SimulatedEnvironment,
    messages::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Message},
};

const MAX_TICKS: usize = 1000;

struct Outbox(mpsc::Sender<Vec<Message>>);

impl RaftTransport for Outbox {
    fn send(&mut self, messages: Vec<Message>) {
        self.0.send(messages).unwrap();
    }
}

fn change(change_type: ConfChangeType, node_id: u64) -> ConfChangeV2 {
    let single = ConfChangeSingle { change_type, node_id, ..ConfChangeSingle::default() };
    ConfChangeV2 { changes: vec![single].into(), ..ConfChangeV2::default() }
}

/// Runs `story` with two managers, of which the first leads. Their messages are lost while the cell is false.
async fn with_two_managers(story: impl AsyncFnOnce(&Raft, &Raft, &Cell<bool>)) {
    let (outbox, sent) = mpsc::channel();
    let start = |begin| {
        // The second manager joins when the first has just taken a snapshot, but has kept all entries.
        let simulated = SimulatedEnvironment { disk: SimulatedDisk::default(), seed: 1, snapshot_interval: 1 };
        let config = RaftNodeConfig { begin, simulated: Some(simulated), ..RaftNodeConfig::default() };
        Raft::start_manual(config, Store::new(clock::system()), Outbox(outbox.clone())).unwrap()
    };
    let (first, mut first_driver) = start(LogBootstrap::Alone);
    let (second, mut second_driver) = start(LogBootstrap::Joining(2));
    let is_connected = Cell::new(true);

    let time_passes = async {
        for _ in 0..MAX_TICKS {
            first_driver.run_once(true);
            second_driver.run_once(true);
            for message in sent.try_iter().flatten().filter(|_| is_connected.get()) {
                let receiver = if message.to == 1 { &first } else { &second };
                receiver.step(message);
            }
            tokio::task::yield_now().await;
        }
    };
    let whole_story = async {
        first.status().wait_for(|status| status.leads).await.unwrap();
        first.prepare_for_joiners().await.unwrap();
        first.change_membership(change(ConfChangeType::AddNode, 2)).await.unwrap();
        second.barrier().await.unwrap();
        story(&first, &second, &is_connected).await;
    };

    tokio::select! {
        biased;
        () = whole_story => {}
        () = time_passes => panic!("stuck with {:?} and {:?}", *first.status().borrow(), *second.status().borrow()),
    }
}

#[tokio::test]
async fn a_joiner_knows_the_first_manager() {
    with_two_managers(async |_, second, _| {
        let voters = second.members().await.into_iter().filter(|member| member.voter).map(|member| member.id);
        assert_eq!(Vec::from_iter(voters), [1, 2]);
    })
    .await;
}

#[tokio::test]
async fn a_leader_that_applies_its_own_removal_makes_way() {
    with_two_managers(async |first, second, _| {
        first.change_membership(change(ConfChangeType::RemoveNode, 1)).await.unwrap();

        second.status().wait_for(|status| status.leads).await.unwrap();
        assert!(!first.status().borrow().leads);
    })
    .await;
}

#[tokio::test]
async fn a_proposal_succeeds_if_a_later_term_commits_it() {
    with_two_managers(async |first, _, is_connected| {
        let base = first.barrier().await.unwrap();
        is_connected.set(false);
        let proposal = first.propose(base, Vec::new());
        first.status().wait_for(|status| !status.leads).await.unwrap();

        is_connected.set(true);
        assert_eq!(proposal.await, Ok(base + 1));
    })
    .await;
}
