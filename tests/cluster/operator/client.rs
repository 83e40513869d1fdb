//! A client that sends numbered rows to the database through the routing mesh, and records which were acknowledged.

use std::{
    sync::{
        Mutex,
        mpsc::{self, RecvTimeoutError, Sender},
    },
    thread::Scope,
    time::Duration,
};

use super::{NODES, project::PORT};
use crate::support::{lab::TestLab, run};

const PAUSE: Duration = Duration::from_millis(200);

#[derive(Default)]
pub struct Client {
    acknowledged: Mutex<Vec<usize>>,
}

impl Client {
    /// Sends rows until the returned sender is dropped.
    pub fn start<'scope>(&'scope self, scope: &'scope Scope<'scope, '_>, lab: &'scope TestLab) -> Sender<()> {
        let (keep_going, stop) = mpsc::channel();
        scope.spawn(move || {
            for row in (1..).take_while(|_| stop.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout)) {
                if send(lab, row % NODES.len(), row) {
                    self.acknowledged.lock().unwrap().push(row);
                }
            }
        });
        keep_going
    }

    pub fn acknowledged(&self) -> Vec<usize> {
        self.acknowledged.lock().unwrap().clone()
    }
}

/// Sends a row to the node with this index; returns whether it was stored.
pub fn send(lab: &TestLab, node: usize, row: usize) -> bool {
    let url = format!("http://10.213.0.{}:{PORT}/cgi-bin/append?{row}", node + 1);
    run(lab.command("curl").args(["-s", "--noproxy", "*", "--max-time", "2", &url])).stdout == "stored"
}
