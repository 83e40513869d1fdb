//! Finds nodes for a job: those where it leaves the smallest gaps, without delaying jobs ahead of it.

use std::{borrow::Cow, cell::Cell, collections::BTreeMap, slice};

use crate::{
    Account, JobCost, JobShape, Millis, NodeBooking, NodeCapacity, NodeInventory, NodePlacement, ResourceAmount,
    TaskSpread, lab::PrimaryRequest,
};

/// The nodes that are reserved for the first job from some time on, and their remaining resources.
#[derive(Debug, Clone, Default)]
pub(crate) struct BackfillReservation {
    pub(crate) from: Millis,
    pub(crate) spare: BTreeMap<usize, NodeCapacity>,
}

/// The restrictions for a job.
pub(crate) struct PlacementRules<'a> {
    /// Whether each node belongs to the partition.
    pub(crate) members: &'a [bool],
    /// The reservations for all jobs ahead, of all partitions.
    pub(crate) holds: &'a [BackfillReservation],
    pub(crate) bookings: &'a [NodeBooking],
    pub(crate) account: &'a Account,
    pub(crate) now: Millis,
    /// The latest time at which the job will have ended.
    pub(crate) end: Millis,
    /// Whether the job's quotas have room for a cost.
    pub(crate) affords: Option<&'a dyn Fn(&JobCost) -> bool>,
}

impl PlacementRules<'_> {
    /// Returns the resources that the job can use on a node.
    fn room<'l>(&self, lab: &'l NodeInventory, shape: &JobShape, place: usize) -> Option<Cow<'l, NodeCapacity>> {
        let node = lab.node(place);
        let end = if shape.ignores_later_bookings { self.now.saturating_add(1) } else { self.end };
        let allowed = node.ready
            && self.members.get(place).copied().unwrap_or(false)
            && shape.eligible.as_ref().is_none_or(|eligible| eligible.get(place).copied().unwrap_or(false))
            && !self
                .bookings
                .iter()
                .any(|booking| booking.excludes(self.account, self.now, end) && booking.nodes.contains(&place));
        if !allowed {
            return None;
        }
        let spare = self.holds.iter().filter(|hold| self.end > hold.from).filter_map(|hold| hold.spare.get(&place));
        Some(spare.fold(Cow::Borrowed(&node.free), |room, spare| Cow::Owned(room.component_min(spare))))
    }

    /// Returns the nodes for a job with this shape, if it fits now.
    pub(crate) fn find(&self, lab: &NodeInventory, shape: &JobShape) -> Option<Vec<NodePlacement>> {
        // GPUs are only stranded if there is no other way.
        let would_strand = Cell::new(false);
        let strands_none = |cost: &JobCost| {
            would_strand.set(would_strand.get() || !cost.stranded.is_empty());
            cost.stranded.is_empty() && self.affords.is_none_or(|affords| affords(cost))
        };
        let found = PlacementRules { affords: Some(&strands_none), ..*self }.search(lab, shape);

        if found.is_none() && would_strand.get() { self.search(lab, shape) } else { found }
    }

    /// Returns whether the job may cost what it does on these nodes.
    fn allows(&self, lab: &NodeInventory, shape: &JobShape, on: &[NodePlacement]) -> bool {
        let takes_reserve = |one: &NodePlacement| one.stranded > 0.0 && lab.node(one.node).gpus.is_reserved;

        (shape.all_memory || !on.iter().any(takes_reserve))
            && self.affords.is_none_or(|affords| affords(&JobCost::of(lab, shape, on)))
    }

    fn search(&self, lab: &NodeInventory, shape: &JobShape) -> Option<Vec<NodePlacement>> {
        let leading = lab.primary_request(shape);
        let found = match shape.spread {
            TaskSpread::WholeNodes => self.find_whole(lab, shape, leading),
            TaskSpread::OneNode => self.find_one(lab, shape, leading, shape.tasks, &[]).map(|one| vec![one]),
            TaskSpread::Packed | TaskSpread::OnePerNode => self.find_packed(lab, shape, leading),
        };

        found.filter(|on| on.len() == 1 || self.allows(lab, shape, on))
    }

    /// Returns a placement with all tasks on this node, if they fit there now.
    pub(crate) fn find_at(&self, lab: &NodeInventory, shape: &JobShape, place: usize) -> Option<Vec<NodePlacement>> {
        let node = lab.nodes().get(place)?;
        let tasks = shape.tasks;
        let room = self.room(lab, shape, place).filter(|room| shape.each.times(tasks).fits(&room.amount))?;
        if shape.spread == TaskSpread::WholeNodes && *room != node.total {
            return None;
        }
        let placement = lab.place(shape, place, &room, tasks);
        (placement.tasks == tasks).then(|| vec![placement]).filter(|on| self.allows(lab, shape, on))
    }

    fn find_one(
        &self,
        lab: &NodeInventory,
        shape: &JobShape,
        leading: PrimaryRequest,
        tasks: u32,
        used: &[NodePlacement],
    ) -> Option<NodePlacement> {
        let wanted = shape.each.times(tasks);
        lab.best_fit_nodes(leading, tasks)
            .filter(|place| used.iter().all(|placement| placement.node != *place))
            .find_map(|place| {
                let room = self.room(lab, shape, place).filter(|room| wanted.fits(&room.amount))?;
                Some(lab.place(shape, place, &room, tasks))
                    .filter(|one| one.tasks == tasks && self.allows(lab, shape, slice::from_ref(one)))
            })
    }

    fn find_packed(
        &self,
        lab: &NodeInventory,
        shape: &JobShape,
        leading: PrimaryRequest,
    ) -> Option<Vec<NodePlacement>> {
        if let Some(one) = self.find_one(lab, shape, leading, shape.tasks, &[]) {
            return Some(vec![one]);
        }
        if shape.tasks < 2 {
            return None;
        }
        let mut left = shape.tasks;
        let mut on: Vec<NodePlacement> = Vec::new();
        for place in lab.emptiest_nodes(leading) {
            let Some(room) = self.room(lab, shape, place) else { continue };
            let placement = self.place_most(lab, shape, place, &room, left);
            if placement.tasks == 0 {
                continue;
            }
            if placement.tasks == left {
                // Place the remaining tasks where they fit best.
                on.extend(self.find_one(lab, shape, leading, left, &on).or(Some(placement)));
                return Some(on);
            }
            left -= placement.tasks;
            on.push(placement);
        }
        None
    }

    /// Places as many tasks on a node as fit and are allowed there, but at most `most`.
    fn place_most(
        &self,
        lab: &NodeInventory,
        shape: &JobShape,
        node: usize,
        room: &NodeCapacity,
        most: u32,
    ) -> NodePlacement {
        let mut placement = lab.place(shape, node, room, most);
        while placement.tasks > 0 && !self.allows(lab, shape, slice::from_ref(&placement)) {
            placement = lab.place(shape, node, room, placement.tasks - 1);
        }
        placement
    }

    fn find_whole(&self, lab: &NodeInventory, shape: &JobShape, leading: PrimaryRequest) -> Option<Vec<NodePlacement>> {
        let on: Vec<_> = lab
            .best_fit_nodes(leading, 1)
            .filter(|place| self.room(lab, shape, *place).is_some_and(|room| *room == lab.node(*place).total))
            .map(|place| lab.place(shape, place, &lab.node(place).total, 1))
            .filter(|one| one.tasks == 1 && self.allows(lab, shape, slice::from_ref(one)))
            .take(shape.tasks as usize)
            .collect();
        (on.len() == shape.tasks as usize).then_some(on)
    }

    /// Explains why the job does not fit.
    pub(crate) fn explain(&self, lab: &NodeInventory, shape: &JobShape) -> String {
        let whole = shape.spread == TaskSpread::WholeNodes;
        let (mut unready, mut others, mut booked, mut small, mut busy) = (0_u32, 0_u32, 0_u32, 0_u32, 0_u32);
        for (place, node) in lab.nodes().iter().enumerate() {
            if !self.members.get(place).copied().unwrap_or(false) {
                continue;
            }
            if !node.ready {
                unready += 1;
            } else if shape.eligible.as_ref().is_some_and(|eligible| !eligible.get(place).copied().unwrap_or(false)) {
                others += 1;
            } else if lab.place(shape, place, &everything(lab, place), 1).tasks == 0 {
                small += 1;
            } else {
                match self.room(lab, shape, place) {
                    None => booked += 1,
                    Some(room) if whole && *room != node.total => busy += 1,
                    Some(room) if self.place_most(lab, shape, place, &room, 1).tasks == 0 => busy += 1,
                    Some(_) => {}
                }
            }
        }
        let nodes = |count: u32| if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") };
        let mut reasons = Vec::new();
        let mut say = |count: u32, one: &str, many: &str| {
            if count > 0 {
                reasons.push(format!("{} {}", nodes(count), if count == 1 { one } else { many }));
            }
        };
        say(busy, "has insufficient free resources", "have insufficient free resources");
        say(small, "is too small", "are too small");
        say(others, "does not meet the constraints", "do not meet the constraints");
        say(booked, "is reserved for others", "are reserved for others");
        say(unready, "is down or not accepting jobs", "are down or not accepting jobs");
        let wanted = shape.describe(lab, 1);
        let wanted = if shape.tasks > 1 { format!("{} tasks with {wanted} each", shape.tasks) } else { wanted };
        if reasons.is_empty() {
            format!("waiting for {wanted}: too few nodes have enough free resources at once")
        } else {
            format!("waiting for {wanted}: {}", reasons.join(", "))
        }
    }
}

/// Returns all resources of a node, including devices that are set aside, as they may return.
fn everything(lab: &NodeInventory, place: usize) -> NodeCapacity {
    let node = lab.node(place);
    let parts = lab.machines.get(node.machine).map_or_else(Vec::new, |machine| machine.shares.clone());
    NodeCapacity { amount: node.total.amount, parts }
}

/// A request that can never be met, with the closest one that can.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsatisfiableRequest {
    /// The requested and the available resources.
    pub reason: String,
    /// A request that could be met instead.
    pub nearest: Option<String>,
}

/// Returns why a job with this shape could not run even if no other job did. Nodes that are down are included.
pub fn why_unsatisfiable(lab: &NodeInventory, shape: &JobShape, members: &[bool]) -> Option<UnsatisfiableRequest> {
    let candidate = |place: &usize| {
        members.get(*place).copied().unwrap_or(false)
            && shape.eligible.as_ref().is_none_or(|eligible| eligible.get(*place).copied().unwrap_or(false))
    };
    let candidates: Vec<usize> = (0..lab.nodes().len()).filter(candidate).collect();
    if candidates.is_empty() {
        return Some(UnsatisfiableRequest { reason: "no node meets the constraints".into(), nearest: None });
    }
    let together = if shape.spread == TaskSpread::OneNode { shape.tasks } else { 1 };
    let fits = |place: usize, tasks: u32| lab.place(shape, place, &everything(lab, place), tasks).tasks;
    if !candidates.iter().any(|place| fits(*place, together) == together) {
        let nearest = candidates.iter().map(|place| nearest(lab, shape, *place, together));
        return Some(UnsatisfiableRequest {
            reason: format!("no node has {}", shape.describe(lab, together)),
            nearest: nearest
                .max_by_key(|near| (near.devices, near.amount.nano_cpus, near.amount.memory))
                .map(|near| near.text),
        });
    }
    let most = |place: &usize| match shape.spread {
        TaskSpread::WholeNodes | TaskSpread::OnePerNode => fits(*place, 1),
        TaskSpread::Packed | TaskSpread::OneNode => fits(*place, shape.tasks),
    };
    let room: u32 = candidates.iter().map(most).fold(0, u32::saturating_add);
    let is_spread = matches!(shape.spread, TaskSpread::WholeNodes | TaskSpread::OnePerNode);
    let how = if is_spread { ", each on a separate node," } else { "" };
    (shape.spread != TaskSpread::OneNode && room < shape.tasks).then(|| UnsatisfiableRequest {
        reason: format!(
            "{} tasks with {} each{how} exceed the total capacity of all nodes",
            shape.tasks,
            shape.describe(lab, 1)
        ),
        nearest: Some(format!("{room} such tasks")),
    })
}

/// The resources of a node, compared with a request.
struct NearestOffer {
    devices: u32,
    amount: ResourceAmount,
    text: String,
}

fn nearest(lab: &NodeInventory, shape: &JobShape, place: usize, tasks: u32) -> NearestOffer {
    let all = everything(lab, place);
    let amount = shape.each.times(tasks).component_min(&all.amount);
    let mut devices = 0;
    let mut parts = Vec::new();
    for place_of in &shape.wants {
        let Some((want, machine)) = lab.wants.get(*place_of).zip(lab.machines.get(lab.node(place).machine)) else {
            continue;
        };
        let there = machine.most.get(*place_of).copied().unwrap_or(0).min(want.count.saturating_mul(tasks));
        devices += there;
        parts.extend((there > 0).then(|| want.describe(there)));
    }
    parts.extend(amount.describe());
    let what = if parts.is_empty() { "none of these resources".to_owned() } else { parts.join(", ") };
    NearestOffer { devices, amount, text: format!("{what} on node {}", lab.node(place).name) }
}
