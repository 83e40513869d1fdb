//! `events`: prints statistics in the usual format of runtimes, and out-of-memory events as they happen.

use std::os::fd::AsFd;
use std::time::{Duration, Instant};

use hoist_toolbox::unit::go_duration;
use rustix::event::{PollFd, PollFlags};
use serde_json::{Value, json};

use super::args::OciEventsArgs;
use super::{OciCommandResult, print};
use crate::cgroup::{Cgroup, CgroupStats};
use crate::container::{Error, OciContainerRuntime, OciContainerStatus, io_error};

fn failed(error: Error) -> (Error, i32) {
    (error, 1)
}

pub(super) fn run(runtime: &OciContainerRuntime, options: &OciEventsArgs) -> OciCommandResult {
    let cgroup = runtime.live_cgroup(&options.id).map_err(failed)?;
    let statistics = || -> Result<(), (Error, i32)> {
        let stats = cgroup.stats().map_err(|error| failed(error.into()))?;
        print(&format!("{}\n", json!({ "type": "stats", "id": options.id, "data": data(&stats) })))
    };
    if options.stats {
        statistics()?;
        return Ok(0);
    }
    let interval = interval(&options.interval).map_err(failed)?;
    watch(runtime, &options.id, &cgroup, interval, statistics)
}

/// Parses an interval such as `500ms`, `5s` or `1m`.
fn interval(text: &str) -> Result<Duration, Error> {
    let time = go_duration(text).and_then(|time| u64::try_from(time).ok()).filter(|time| *time > 0);
    let bad = || Error::Usage(format!("invalid --interval {text:?}: expected a positive duration, such as 5s"));
    time.map(Duration::from_nanos).ok_or_else(bad)
}

fn watch(
    runtime: &OciContainerRuntime,
    id: &str,
    cgroup: &Cgroup,
    interval: Duration,
    statistics: impl Fn() -> Result<(), (Error, i32)>,
) -> OciCommandResult {
    let oom = cgroup.oom_watch().map_err(|error| failed(error.into()))?;
    let record = runtime.record(id).map_err(failed)?;
    let process = record.pidfd().map_err(failed)?;
    let mut killed = cgroup.oom_kills().unwrap_or(0);
    let mut next = Instant::now() + interval;
    loop {
        let left = next.saturating_duration_since(Instant::now());
        let time = rustix::time::Timespec { tv_sec: left.as_secs().cast_signed(), tv_nsec: left.subsec_nanos().into() };
        let mut fds = [
            PollFd::new(&oom, PollFlags::IN | PollFlags::PRI),
            PollFd::from_borrowed_fd(process.as_fd(), PollFlags::IN),
        ];
        match rustix::event::poll(&mut fds, Some(&time)) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(failed(io_error("wait for events")(error.into()))),
        }
        let ended = !fds[1].revents().is_empty();
        // If the cgroup has been removed meanwhile, keep the last count.
        let now = cgroup.oom_kills().unwrap_or(killed);
        if now > killed {
            killed = now;
            print(&format!("{}\n", json!({ "type": "oom", "id": id })))?;
        }
        // The watch's counter must be read, or the descriptor stays readable.
        let _ = rustix::io::read(&oom, &mut [0; 8][..]);
        if ended || record.status() == OciContainerStatus::Stopped {
            return Ok(0);
        }
        if Instant::now() >= next {
            statistics()?;
            next += interval;
        }
    }
}

/// Returns statistics under the names that readers of runtime events expect.
fn data(stats: &CgroupStats) -> Value {
    let memory = &stats.memory;
    let limit = memory.limit.unwrap_or(u64::MAX);
    let entries = |value: fn(&crate::cgroup::DeviceIo) -> [u64; 2]| -> Vec<Value> {
        stats
            .blkio
            .devices
            .iter()
            .flat_map(|device| {
                ["Read", "Write"].into_iter().zip(value(device)).map(
                    move |(op, value)| json!({ "major": device.major, "minor": device.minor, "op": op, "value": value }),
                )
            })
            .collect()
    };
    let hugetlb: serde_json::Map<String, Value> = stats
        .hugetlb
        .iter()
        .map(|(size, page)| (size.clone(), json!({ "usage": page.usage, "max": page.max, "failcnt": page.failures })))
        .collect();
    json!({
        "cpu": {
            "usage": {
                "total": stats.cpu.usage, "kernel": stats.cpu.system, "user": stats.cpu.user,
                "percpu": stats.cpu.per_cpu,
            },
            "throttling": {
                "periods": stats.cpu.periods, "throttledPeriods": stats.cpu.throttled_periods,
                "throttledTime": stats.cpu.throttled,
            },
        },
        "memory": {
            "cache": memory.stat.get("cache").or_else(|| memory.stat.get("file")).copied().unwrap_or(0),
            "usage": {
                "limit": limit, "usage": memory.usage, "max": memory.max_usage.unwrap_or(0),
                "failcnt": memory.failures,
            },
            "swap": { "usage": memory.swap, "limit": u64::MAX, "failcnt": 0 },
            "kernel": { "limit": 0, "failcnt": 0 },
            "kernelTCP": { "limit": 0, "failcnt": 0 },
            "raw": memory.stat,
        },
        "pids": { "current": stats.pids.current, "limit": stats.pids.limit.unwrap_or(0) },
        "blkio": {
            "ioServiceBytesRecursive": entries(|device| [device.read_bytes, device.write_bytes]),
            "ioServicedRecursive": entries(|device| [device.reads, device.writes]),
        },
        "hugetlb": hugetlb,
        "intel_rdt": {},
        "network_interfaces": null,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_needs_a_positive_number_and_unit() {
        assert_eq!(interval("500ms").unwrap(), Duration::from_millis(500));
        assert_eq!(interval("5s").unwrap(), Duration::from_secs(5));
        for bad in ["", "0s", "5", "s", "-1s", "1d"] {
            assert!(interval(bad).is_err(), "{bad:?}");
        }
    }
}
