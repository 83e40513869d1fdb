//! The connections from agents to managers: gRPC without a network stack, over the simulated network.

use std::{
    collections::BTreeMap,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
    time::Duration,
};

use hoist_agent::ManagerConnection;
use http::{Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        oneshot,
    },
    time::sleep,
};
use tonic::{Status, body::Body};
use tower::Service;

use crate::{agent::SimulatedAgent, network::HostIndex, world::SimulatedCluster};

/// After this long without an answer, a connection counts as broken.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How often an idle connection is checked.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

type GrpcCallResult = Result<Response<Body>, Status>;

/// One call of an agent.
pub(crate) struct AgentCall {
    /// The connection that the call belongs to.
    connection: u64,
    request: Request<Body>,
    answer: oneshot::Sender<GrpcCallResult>,
}

/// The agent's end of a connection. The other end is chosen with the first call.
#[derive(Clone)]
struct AgentChannel {
    connection: u64,
    calls: UnboundedSender<AgentCall>,
}

/// Opens a connection.
pub(crate) fn open(calls: UnboundedSender<AgentCall>, connection: u64) -> ManagerConnection {
    ManagerConnection::new(AgentChannel { connection, calls })
}

impl Service<Request<Body>> for AgentChannel {
    type Response = Response<Body>;
    type Error = Status;
    type Future = Pin<Box<dyn Future<Output = GrpcCallResult> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (answer, answered) = oneshot::channel();
        let sent = self.calls.send(AgentCall { connection: self.connection, request, answer });
        Box::pin(async move {
            match sent {
                Ok(()) => answered.await.unwrap_or_else(|_| Err(down())),
                Err(_) => Err(down()),
            }
        })
    }
}

fn down() -> Status {
    Status::unavailable("the manager is unreachable")
}

/// A connection between an agent and a manager. It breaks when either of them restarts.
#[derive(Clone)]
struct ConnectionEndpoints {
    world: Rc<SimulatedCluster>,
    agent: Rc<SimulatedAgent>,
    life: u64,
    machine: HostIndex,
    manager: u64,
}

/// Carries the calls of an agent to the managers; runs until the simulation ends.
pub(crate) async fn forward_calls(
    world: Rc<SimulatedCluster>,
    agent: Rc<SimulatedAgent>,
    mut calls: UnboundedReceiver<AgentCall>,
) {
    let mut connections: BTreeMap<u64, ConnectionEndpoints> = BTreeMap::new();
    while let Some(AgentCall { connection, request, mut answer }) = calls.recv().await {
        let ends = connections.entry(connection).or_insert_with(|| {
            let machine = world.chance.below(world.machines.len());
            let manager = world.machines[machine].running_manager().map_or(0, |reached| reached.life);
            ConnectionEndpoints {
                world: world.clone(),
                agent: agent.clone(),
                life: agent.start_count(),
                machine,
                manager,
            }
        });
        let ends = ends.clone();
        tokio::task::spawn_local(async move {
            let answered = tokio::select! {
                biased;
                // The agent has stopped waiting for the response.
                () = answer.closed() => return,
                answered = ends.call(request) => answered,
            };
            let _ = answer.send(answered);
        });
        // An agent has one connection at a time.
        connections.retain(|other, _| *other + 1 >= connection);
    }
}

impl ConnectionEndpoints {
    fn is_up(&self) -> bool {
        self.agent.on.get()
            && self.agent.start_count() == self.life
            && self.world.machines[self.machine].manager_if_not_restarted(self.manager).is_some()
    }

    /// Waits for the simulated latency of a message; fails if the message is lost.
    async fn travel(&self, from: HostIndex, to: HostIndex) -> Result<(), Status> {
        if self.world.network.travel(from, to).await && self.is_up() {
            return Ok(());
        }
        sleep(CONNECTION_TIMEOUT).await;
        Err(down())
    }

    /// Calls the dispatcher, over the network in both directions.
    async fn call(&self, request: Request<Body>) -> GrpcCallResult {
        self.travel(self.agent.host, self.machine).await?;
        let manager = self.world.machines[self.machine].manager_if_not_restarted(self.manager).ok_or_else(down)?;
        let Ok(answer) = manager.dispatcher.server().call(request).await;
        self.travel(self.machine, self.agent.host).await?;
        let (head, body) = answer.into_parts();
        let (sender, mut receiver) = unbounded_channel();
        tokio::task::spawn_local(self.clone().pass_on(body, sender));
        let parts = futures_util::stream::poll_fn(move |context| receiver.poll_recv(context));
        Ok(Response::from_parts(head, Body::new(StreamBody::new(parts))))
    }

    /// Forwards a dispatcher's response stream until it ends or the connection breaks.
    async fn pass_on(self, mut body: Body, to: UnboundedSender<Result<Frame<Bytes>, Status>>) {
        let mut first = true;
        loop {
            let part = tokio::select! {
                biased;
                () = to.closed() => return,
                part = body.frame() => part,
                () = sleep(IDLE_CHECK_INTERVAL) => {
                    if !self.is_up() {
                        let _ = to.send(Err(Status::unavailable("the connection is broken")));
                        return;
                    }
                    continue;
                }
            };
            let Some(part) = part else { return };
            // The first frame arrived with the response headers.
            if !std::mem::take(&mut first)
                && part.as_ref().is_ok_and(Frame::is_data)
                && self.travel(self.machine, self.agent.host).await.is_err()
            {
                let _ = to.send(Err(Status::unavailable("the connection is broken")));
                return;
            }
            if to.send(part).is_err() {
                return;
            }
        }
    }
}
