//! The devices of nodes, and the jobs' requests for them.

use std::cmp::Reverse;

use hoist_choice::{OfferAlternative, nearest_group};

/// A request for devices. Equal requests share one entry in [`crate::NodeInventory`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DeviceDemand {
    /// The number of devices for each task.
    pub count: u32,
    /// A description of the device: `gpu`, `gpu with model=h100`.
    pub what: String,
    /// How much one device counts towards fair shares and quotas: 1, or less for a part of a device.
    pub weight: f64,
}

impl DeviceDemand {
    pub(crate) fn describe(&self, count: u32) -> String {
        format!("{count} {}", self.what)
    }
}

/// The devices of a node, and those that can meet each request. Nodes with equal devices share one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeDevices {
    /// The number of shares of each device.
    pub shares: Vec<u32>,
    /// How close the devices are to each other, as `[one][other]`; empty if unknown.
    pub links: Vec<Vec<u32>>,
    /// For each request, the alternatives of devices that can meet it, by their indices in `shares`.
    pub offers: Vec<Vec<DeviceCandidates>>,
    /// For each request, the number of suitable devices, even if there are not enough.
    pub most: Vec<u32>,
}

/// A set of devices of which `count` meet a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceCandidates {
    pub count: usize,
    /// Whether only a part of each device is used.
    pub shared: bool,
    /// The index of each device, and the number of shares that are needed.
    pub parts: Vec<(usize, u32)>,
}

impl DeviceCandidates {
    /// Converts an offer of hoist-choice. `place` returns a device's index here, given the index of its kind and its
    /// index within that.
    pub fn of(alternative: &OfferAlternative, place: impl Fn(usize, usize) -> usize) -> Self {
        let parts = alternative.parts.iter().map(|part| (place(part.kind, part.device), part.parts));
        Self { count: alternative.count, shared: alternative.shared, parts: parts.collect() }
    }
}

/// A device, or a part of one, that a task gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DevicePick {
    /// The index of the task within the placement.
    pub task: u32,
    /// The index of the request within the job's shape.
    pub want: usize,
    pub device: usize,
    pub parts: u32,
}

fn left(free: &[u32], device: usize) -> u32 {
    free.get(device).copied().unwrap_or(0)
}

impl NodeDevices {
    fn choices(&self, want: usize) -> &[DeviceCandidates] {
        self.offers.get(want).map_or(&[], Vec::as_slice)
    }

    /// Returns the number of free devices, or parts, that can meet a request, for the alternative with the most.
    pub(crate) fn supply(&self, want: usize, free: &[u32]) -> u32 {
        let of = |choice: &DeviceCandidates| {
            let each = |(device, parts): &(usize, u32)| left(free, *device).checked_div(*parts).unwrap_or(1);
            choice.parts.iter().map(each).fold(0, u32::saturating_add)
        };
        self.choices(want).iter().map(of).max().unwrap_or(0)
    }

    /// Returns the number of whole free devices.
    pub(crate) fn whole(&self, free: &[u32]) -> u32 {
        let whole = self.shares.iter().enumerate().filter(|(device, shares)| left(free, *device) >= **shares);
        u32::try_from(whole.count()).unwrap_or(u32::MAX)
    }

    /// Takes the devices for one task from `free`: either all that it needs, or none. Requests with the fewest suitable
    /// devices are served first, so that a request for any device does not take the only one that is suitable for
    /// another.
    pub(crate) fn take(&self, wants: &[usize], task: u32, free: &mut [u32], picks: &mut Vec<DevicePick>) -> bool {
        let breadth = |want: usize| self.choices(want).iter().map(|choice| choice.parts.len()).sum::<usize>();
        let mut order: Vec<usize> = (0..wants.len()).collect();
        if order.len() > 1 {
            order.sort_by_key(|place| (breadth(wants[*place]), *place));
        }
        let before = picks.len();
        for place in &order {
            let found = self.choices(wants[*place]).iter().find_map(|choice| self.choose(choice, free));
            let Some(found) = found else {
                picks.drain(before..).for_each(|pick| take_back(pick, free));
                // The best device for one request may have been the only one that is suitable for the next.
                let wants: Vec<_> = order.iter().map(|place| (*place, wants[*place])).collect();
                let mut search = DeviceSearch { machine: self, wants: &wants, task, steps: MAX_SEARCH_STEPS };
                return wants.len() > 1 && search.fit(0, free, picks);
            };
            for (device, parts) in found {
                give(DevicePick { task, want: *place, device, parts }, free, picks);
            }
        }
        true
    }

    fn choose(&self, choice: &DeviceCandidates, free: &[u32]) -> Option<Vec<(usize, u32)>> {
        let mut able: Vec<(usize, u32)> =
            choice.parts.iter().filter(|(device, parts)| left(free, *device) >= *parts).copied().collect();
        if able.len() < choice.count {
            return None;
        }
        if choice.shared {
            able.sort_by_key(|(device, _)| (left(free, *device), *device));
        } else if able.len() > choice.count && !self.links.is_empty() {
            let link = |one: usize, other: usize| self.links[able[one].0][able[other].0];
            let mut group = nearest_group(able.len(), choice.count, &[], &link);
            group.sort_unstable();
            return Some(group.into_iter().map(|place| able[place]).collect());
        } else {
            // If nothing is known about the distances, prefer devices that are partly in use and have too little left
            // for another part.
            able.sort_by_key(|(device, _)| (Reverse(left(free, *device)), *device));
        }
        able.truncate(choice.count);
        Some(able)
    }
}

/// The number of devices that are tried for one task before it is assumed not to fit.
const MAX_SEARCH_STEPS: u32 = 500;

fn give(pick: DevicePick, free: &mut [u32], picks: &mut Vec<DevicePick>) {
    // Devices with 0 shares are open to everyone and are not counted.
    if let Some(free) = free.get_mut(pick.device) {
        *free -= pick.parts;
    }
    picks.push(pick);
}

fn take_back(pick: DevicePick, free: &mut [u32]) {
    if let Some(free) = free.get_mut(pick.device) {
        *free += pick.parts;
    }
}

/// A search through all ways to assign devices to one task.
struct DeviceSearch<'a> {
    machine: &'a NodeDevices,
    /// The task's remaining requests: the index within the task, and the index in the node inventory.
    wants: &'a [(usize, usize)],
    task: u32,
    steps: u32,
}

impl DeviceSearch<'_> {
    /// Assigns devices to the requests from this index on; returns false if that is impossible.
    fn fit(&mut self, at: usize, free: &mut [u32], picks: &mut Vec<DevicePick>) -> bool {
        let Some((_, want)) = self.wants.get(at) else { return true };
        let machine = self.machine;
        machine.choices(*want).iter().any(|choice| self.complete(at, choice, 0, choice.count, free, picks))
    }

    /// Assigns further devices of one alternative, beginning with the index `first`, and then those for all following
    /// requests.
    fn complete(
        &mut self,
        at: usize,
        choice: &DeviceCandidates,
        first: usize,
        count: usize,
        free: &mut [u32],
        picks: &mut Vec<DevicePick>,
    ) -> bool {
        if count == 0 {
            return self.fit(at + 1, free, picks);
        }
        for (next, (device, parts)) in choice.parts.iter().enumerate().skip(first) {
            if left(free, *device) < *parts {
                continue;
            }
            if self.steps == 0 {
                return false;
            }
            self.steps -= 1;
            give(DevicePick { task: self.task, want: self.wants[at].0, device: *device, parts: *parts }, free, picks);
            if self.complete(at, choice, next + 1, count - 1, free, picks) {
                return true;
            }
            picks.pop().into_iter().for_each(|pick| take_back(pick, free));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_constrained_request_goes_first_and_failure_allocates_nothing() {
        let any = DeviceCandidates { count: 1, shared: false, parts: vec![(0, 1), (1, 1)] };
        let one = DeviceCandidates { count: 1, shared: false, parts: vec![(0, 1)] };
        let machine = NodeDevices { shares: vec![1, 1], offers: vec![vec![any], vec![one]], ..NodeDevices::default() };
        let (mut free, mut picks) = (vec![1, 1], Vec::new());
        assert!(machine.take(&[0, 1], 0, &mut free, &mut picks));
        assert_eq!(picks.iter().map(|pick| (pick.want, pick.device)).collect::<Vec<_>>(), [(1, 0), (0, 1)]);
        let (mut free, mut picks) = (vec![0, 1], Vec::new());
        assert!(!machine.take(&[0, 1], 0, &mut free, &mut picks));
        assert_eq!((free, picks.len()), (vec![0, 1], 0));
    }

    #[test]
    fn preferred_device_is_left_for_a_request_that_needs_it() {
        // One half of a device, and a quarter of each of two others.
        let half = DeviceCandidates { count: 1, shared: true, parts: vec![(0, 2), (1, 2)] };
        let quarters = DeviceCandidates { count: 2, shared: true, parts: vec![(0, 1), (1, 1)] };
        let machine =
            NodeDevices { shares: vec![4, 4], offers: vec![vec![half], vec![quarters]], ..NodeDevices::default() };
        let (mut free, mut picks) = (vec![4, 2], Vec::new());
        assert!(machine.take(&[0, 1], 0, &mut free, &mut picks));
        assert_eq!(free, [1, 1]);
        let (mut free, mut picks) = (vec![2, 2], Vec::new());
        assert!(!machine.take(&[0, 1], 0, &mut free, &mut picks));
        assert_eq!((free, picks.len()), (vec![2, 2], 0));
    }

    #[test]
    fn allocation_prefers_partly_used_and_closely_linked_devices() {
        let half = DeviceCandidates { count: 1, shared: true, parts: vec![(0, 2), (1, 2)] };
        let machine = NodeDevices { shares: vec![4, 4], offers: vec![vec![half]], ..NodeDevices::default() };
        let (mut free, mut picks) = (vec![4, 3], Vec::new());
        assert!(machine.take(&[0], 0, &mut free, &mut picks));
        assert_eq!((&free[..], machine.supply(0, &free), machine.whole(&free)), (&[4, 1][..], 2, 1));
        let pair = DeviceCandidates { count: 2, shared: false, parts: (0..4).map(|device| (device, 1)).collect() };
        let near = |one: usize, other: usize| u32::from(one != other && one % 2 == other % 2);
        let links = (0..4).map(|one| (0..4).map(|other| near(one, other)).collect()).collect();
        let machine = NodeDevices { shares: vec![1; 4], links, offers: vec![vec![pair]], ..NodeDevices::default() };
        let (mut free, mut picks) = (vec![1; 4], Vec::new());
        assert!(machine.take(&[0], 0, &mut free, &mut picks));
        assert_eq!(free, [0, 1, 0, 1]);
    }
}
