//! Changes of membership among managers whose time passes only when the test says so.

use std::sync::mpsc;

use hoist_proto::clock;
use hoist_store::Store;

use crate::{
    LogBootstrap, Raft, RaftNodeConfig, RaftTransport,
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

#[tokio::test]
async fn a_leader_that_applies_its_own_removal_makes_way() {
    let root = tempfile::tempdir().unwrap();
    let (outbox, sent) = mpsc::channel();
    let start = |name: &str, begin| {
        let config = RaftNodeConfig { dir: root.path().join(name), begin, ..RaftNodeConfig::default() };
        Raft::start_manual(config, Store::new(clock::system()), Outbox(outbox.clone())).unwrap()
    };
    let (first, mut first_driver) = start("first", LogBootstrap::Alone);
    let (second, mut second_driver) = start("second", LogBootstrap::Joining(2));

    let time_passes = async {
        for _ in 0..MAX_TICKS {
            first_driver.run_once(true);
            second_driver.run_once(true);
            for message in sent.try_iter().flatten() {
                let receiver = if message.to == 1 { &first } else { &second };
                receiver.step(message);
            }
            tokio::task::yield_now().await;
        }
    };
    let second_takes_over = async {
        first.status().wait_for(|status| status.leads).await.unwrap();
        first.prepare_for_joiners().await.unwrap();
        first.change_membership(change(ConfChangeType::AddNode, 2)).await.unwrap();
        first.change_membership(change(ConfChangeType::RemoveNode, 1)).await.unwrap();
        second.status().wait_for(|status| status.leads).await.unwrap();
    };

    tokio::select! {
        biased;
        () = second_takes_over => assert!(!first.status().borrow().leads),
        () = time_passes => panic!("the remaining manager does not lead: {:?}", *second.status().borrow()),
    }
}
