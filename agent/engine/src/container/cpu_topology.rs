//! The CPUs of this machine, and the choice of a job's CPUs among them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use rustix::thread::{CpuSet, sched_getaffinity};

/// CPU time is counted in thousandths of a CPU.
pub(super) const WHOLE_CPU: u64 = 1000;

/// The thousandths that are taken of each CPU, by its number.
pub(super) type CpuLoad = BTreeMap<usize, u64>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Cpu {
    pub id: usize,
    /// The lowest CPU of its core and of its socket.
    pub core: usize,
    pub socket: usize,
}

/// Returns the CPUs on which the daemon may run, which are those that it offers to the queue.
pub(super) fn usable_ids() -> BTreeSet<usize> {
    let Ok(own) = sched_getaffinity(None) else { return BTreeSet::new() };
    (0..CpuSet::MAX_CPU).filter(|id| own.is_set(*id)).collect()
}

pub(super) fn describe(id: usize) -> Cpu {
    let dir = format!("/sys/devices/system/cpu/cpu{id}/topology");
    let lowest = |file: &str| read_list(&Path::new(&dir).join(file)).first().copied();

    Cpu { id, core: lowest("thread_siblings_list").unwrap_or(id), socket: lowest("core_siblings_list").unwrap_or(0) }
}

/// Returns the CPUs near a device with this PCI address and NUMA node; none if that is unknown.
pub(crate) fn cpus_near(sys: &Path, pci: &str, numa: Option<u32>) -> BTreeSet<usize> {
    let by_bus = read_list(&sys.join(format!("bus/pci/devices/{pci}/local_cpulist")));

    match numa {
        Some(node) if by_bus.is_empty() => read_list(&sys.join(format!("devices/system/node/node{node}/cpulist"))),
        _ => by_bus,
    }
}

fn read_list(path: &Path) -> BTreeSet<usize> {
    parse_cpu_list(&std::fs::read_to_string(path).unwrap_or_default())
}

/// Parses a list such as `0-3,8`, and skips what is malformed.
pub(crate) fn parse_cpu_list(list: &str) -> BTreeSet<usize> {
    let number = |text: &str| text.trim().parse::<usize>().ok().filter(|id| *id < CpuSet::MAX_CPU);
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(number(first)?..=number(last)?)
    };

    list.split(',').filter_map(range).flatten().collect()
}

/// Chooses the fewest CPUs that provide `amount`. If too few are free, it takes the least loaded ones. `rotation` breaks
/// ties, so that several daemons on one machine do not all begin with the same CPU.
pub(super) fn choose(cpus: &[Cpu], load: &CpuLoad, amount: u64, near: &BTreeSet<usize>, rotation: u32) -> CpuLoad {
    let load_of = |cpu: &Cpu| load.get(&cpu.id).copied().unwrap_or(0);
    let busy_cores: BTreeSet<usize> = cpus.iter().filter(|cpu| load_of(cpu) > 0).map(|cpu| cpu.core).collect();
    let mut socket_load = CpuLoad::new();
    for cpu in cpus {
        *socket_load.entry(cpu.socket).or_default() += load_of(cpu);
    }

    let mut chosen = CpuLoad::new();
    let mut previous: Option<&Cpu> = None;
    let mut left = amount;
    while left > 0 {
        let part = left.min(WHOLE_CPU);
        let cost = |(index, cpu): &(usize, &Cpu)| {
            (
                (load_of(cpu) + part).saturating_sub(WHOLE_CPU),
                !near.contains(&cpu.id),
                // Fractions share a CPU, so that whole ones stay free.
                Reverse(load_of(cpu)),
                previous.is_some_and(|previous| previous.core != cpu.core),
                busy_cores.contains(&cpu.core),
                previous.is_some_and(|previous| previous.socket != cpu.socket),
                socket_load[&cpu.socket],
                index.wrapping_add(rotation as usize) % cpus.len(),
            )
        };
        let candidates = cpus.iter().enumerate().filter(|(_, cpu)| !chosen.contains_key(&cpu.id));
        let Some((_, best)) = candidates.min_by_key(cost) else { break };

        chosen.insert(best.id, part);
        previous = Some(best);
        left -= part;
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Chooses on two sockets with two cores each. CPUs `n` and `n + 4` are one core.
    fn chosen(load: &[(usize, u64)], amount: u64, near: &str) -> Vec<usize> {
        let cpus: Vec<Cpu> = (0..8).map(|id| Cpu { id, core: id % 4, socket: id % 4 / 2 }).collect();
        choose(&cpus, &load.iter().copied().collect(), amount, &parse_cpu_list(near), 0).into_keys().collect()
    }

    #[test]
    fn free_whole_cores_near_the_devices_are_preferred() {
        assert_eq!(chosen(&[], 4000, ""), [0, 1, 4, 5]);
        assert_eq!(chosen(&[(2, 1000)], 2000, "2-3,6-7"), [3, 7]);
        assert_eq!(chosen(&[(2, 1000)], 4000, "2-3,6-7"), [0, 3, 6, 7]);
        assert_eq!(chosen(&[], 99_000, "").len(), 8);
    }

    #[test]
    fn fractions_share_a_cpu_while_they_fit() {
        assert_eq!(chosen(&[(5, 500)], 500, ""), [5]);
        assert_eq!(chosen(&[(5, 500)], 600, ""), [2]);
        assert_eq!(chosen(&[(5, 500)], 1250, ""), [2, 5]);
    }

    #[test]
    fn nearby_cpus_come_from_the_bus_or_else_the_numa_node() {
        let sys = tempfile::tempdir().unwrap();
        for (file, list) in
            [("bus/pci/devices/0000:3b:00.0/local_cpulist", "0-1,4\n"), ("devices/system/node/node1/cpulist", "2\n")]
        {
            let path = sys.path().join(file);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, list).unwrap();
        }

        assert_eq!(cpus_near(sys.path(), "0000:3b:00.0", Some(1)), [0, 1, 4].into());
        assert_eq!(cpus_near(sys.path(), "", Some(1)), [2].into());
        assert!(cpus_near(sys.path(), "", None).is_empty());
    }
}
