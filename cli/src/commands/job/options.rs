//! The options of `sbatch` and `srun`, and how each is handled.

/// Whether an option has a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionArity {
    Nothing,
    Value,
    /// A value is optional, and only possible after `=`.
    Maybe,
}

/// How an option is handled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OptionHandling {
    /// The option maps to this flag of `hoist job submit`, with the same value.
    Flag(&'static str),
    /// The option maps to this flag, which has no value.
    Switch(&'static str),
    /// The option requests the default behaviour.
    Nothing,
    /// The option has no equivalent, but the job can run without it.
    Advice,
    /// The option has no equivalent, and without it the job would not run as requested.
    Refused(&'static str),
    Special,
}

/// An option of Slurm.
#[derive(Debug)]
pub struct SlurmOption {
    letter: &'static str,
    pub name: &'static str,
    pub takes: OptionArity,
    pub does: OptionHandling,
}

const fn known(letter: &'static str, name: &'static str, takes: OptionArity, does: OptionHandling) -> SlurmOption {
    SlurmOption { letter, name, takes, does }
}

use crate::spec::CallerEnvironment;
use OptionArity::{Maybe, Value};
use OptionHandling::{Advice, Flag, Refused, Special, Switch};

const SLURM_OPTIONS: &[SlurmOption] = &[
    known("A", "account", Value, Flag("--project")),
    known("b", "begin", Value, Flag("--begin")),
    known("J", "job-name", Value, Flag("--name")),
    known("", "deadline", Value, Flag("--deadline")),
    known("", "priority", Value, Flag("--priority")),
    known("", "container-workdir", Value, Flag("--workdir")),
    known("H", "hold", OptionArity::Nothing, Switch("--hold")),
    known("", "container-readonly", OptionArity::Nothing, Switch("--read-only")),
    known("", "no-container-remap-root", OptionArity::Nothing, Switch("--as-me")),
    known("", "no-container-entrypoint", OptionArity::Nothing, Switch("--entrypoint=")),
    known("", "rank-variables", OptionArity::Nothing, Switch("--rank-variables")),
    // Options that need special handling.
    known("c", "cpus-per-task", Value, Special),
    known("C", "constraint", Value, Special),
    known("", "cpus-per-gpu", Value, Special),
    known("D", "chdir", Value, Special),
    known("d", "dependency", Value, Special),
    known("e", "error", Value, Special),
    known("x", "exclude", Value, Special),
    known("", "exclusive", Maybe, Special),
    known("", "export", Value, Special),
    known("G", "gpus", Value, Special),
    known("", "gpus-per-node", Value, Special),
    known("", "gpus-per-task", Value, Special),
    known("", "gres", Value, Special),
    known("h", "help", OptionArity::Nothing, Special),
    known("", "usage", OptionArity::Nothing, Special),
    known("V", "version", OptionArity::Nothing, Special),
    known("i", "input", Value, Special),
    known("", "jobid", Value, Special),
    known("", "kill-on-invalid-dep", Value, Special),
    known("", "mem", Value, Special),
    known("", "mem-per-cpu", Value, Special),
    known("", "mem-per-gpu", Value, Special),
    known("", "tmp", Value, Special),
    known("", "mincpus", Value, Special),
    known("", "nice", Maybe, Special),
    known("", "no-requeue", OptionArity::Nothing, Special),
    known("w", "nodelist", Value, Special),
    known("N", "nodes", Value, Special),
    known("n", "ntasks", Value, Special),
    known("", "ntasks-per-node", Value, Special),
    known("", "open-mode", Value, Special),
    known("o", "output", Value, Special),
    known("", "parsable", OptionArity::Nothing, Special),
    known("p", "partition", Value, Special),
    known("", "pty", OptionArity::Nothing, Special),
    known("Q", "quiet", OptionArity::Nothing, Special),
    known("", "requeue", OptionArity::Nothing, Special),
    known("", "signal", Value, Special),
    known("t", "time", Value, Special),
    known("W", "wait", OptionArity::Nothing, Special),
    known("", "wrap", Value, Special),
    known("", "container-image", Value, Special),
    known("", "container-mounts", Value, Special),
    known("", "container-env", Value, Special),
    known("", "container-mount-home", OptionArity::Nothing, Special),
    known("l", "label", OptionArity::Nothing, Special),
    known("K", "kill-on-bad-exit", Maybe, Special),
    known("a", "array", Value, Special),
    known("", "mpi", Value, Special),
    known("", "no-container-mount-home", OptionArity::Nothing, Special),
    known("", "ntasks-per-gpu", Value, Special),
    known("", "propagate", Maybe, Special),
    known("", "tasks-per-node", Value, Special),
    known("", "test-only", OptionArity::Nothing, Special),
    // Options that only become variables of the job.
    known("", "get-user-env", Maybe, OptionHandling::Nothing),
    known("", "container-remap-root", OptionArity::Nothing, OptionHandling::Nothing),
    // Options that only `salloc` and `srun --jobid` use.
    known("", "no-shell", OptionArity::Nothing, Advice),
    known("r", "relative", Value, Advice),
    // Options that request the default behaviour.
    known("", "ignore-pbs", OptionArity::Nothing, OptionHandling::Nothing),
    known("v", "verbose", OptionArity::Nothing, OptionHandling::Nothing),
    known("u", "unbuffered", OptionArity::Nothing, OptionHandling::Nothing),
    known("", "container-writable", OptionArity::Nothing, OptionHandling::Nothing),
    known("", "container-entrypoint", OptionArity::Nothing, OptionHandling::Nothing),
    // Options that are hints for Slurm's scheduler, or purely informational.
    known("", "acctg-freq", Value, Advice),
    known("", "comment", Value, Advice),
    known("", "contiguous", OptionArity::Nothing, Advice),
    known("S", "core-spec", Value, Advice),
    known("", "cores-per-socket", Value, Advice),
    known("", "cpu-bind", Value, Advice),
    known("", "cpu-freq", Value, Advice),
    known("", "delay-boot", Value, Advice),
    known("m", "distribution", Value, Advice),
    known("B", "extra-node-info", Value, Advice),
    known("", "extra", Value, Advice),
    known("", "gpu-bind", Value, Advice),
    known("", "gpu-freq", Value, Advice),
    known("", "gres-flags", Value, Advice),
    known("", "hint", Value, Advice),
    known("", "mail-type", Value, Special),
    known("", "mail-user", Value, Special),
    known("", "mcs-label", Value, Advice),
    known("", "mem-bind", Value, Advice),
    known("", "network", Value, Advice),
    known("k", "no-kill", Maybe, Advice),
    known("", "ntasks-per-core", Value, Advice),
    known("", "ntasks-per-socket", Value, Advice),
    known("O", "overcommit", OptionArity::Nothing, Advice),
    known("", "overlap", OptionArity::Nothing, Advice),
    known("", "exact", OptionArity::Nothing, Advice),
    known("s", "oversubscribe", OptionArity::Nothing, Advice),
    known("", "power", Value, Advice),
    known("", "prefer", Value, Advice),
    known("", "profile", Value, Advice),
    known("q", "qos", Value, Special),
    known("", "preemptible", OptionArity::Nothing, Switch("--preemptible")),
    known("", "reboot", OptionArity::Nothing, Advice),
    known("", "reservation", Value, Advice),
    known("", "resv-ports", Maybe, Advice),
    known("", "segment", Value, Advice),
    known("", "sockets-per-node", Value, Advice),
    known("", "spread-job", OptionArity::Nothing, Advice),
    known("", "stepmgr", OptionArity::Nothing, Advice),
    known("", "switches", Value, Advice),
    known("", "thread-spec", Value, Advice),
    known("", "threads-per-core", Value, Advice),
    known("", "time-min", Value, Advice),
    known("", "tres-bind", Value, Advice),
    known("", "use-min-nodes", OptionArity::Nothing, Advice),
    known("", "wait-all-nodes", Value, Advice),
    known("", "wckey", Value, Advice),
    known("", "container-name", Value, Advice),
    // Unsupported options, without which a job cannot run as requested.
    known("", "batch", Value, Refused("use --nodelist, or #HOIST --constraint")),
    known("", "bb", Value, Refused("there are no burst buffers; mount a directory with --container-mounts")),
    known("", "bbf", Value, Refused("there are no burst buffers; mount a directory with --container-mounts")),
    known("", "cluster-constraint", Value, Refused("a job runs in the cluster that it is submitted to")),
    known(
        "M",
        "clusters",
        Value,
        Refused("a job runs in the cluster that it is submitted to; hoist --context chooses one"),
    ),
    known("", "container", Value, Refused("it names an OCI bundle; use --container-image")),
    known("", "container-id", Value, Refused("it names an OCI bundle; use --container-image")),
    known("", "container-save", Value, Refused("use hoist commit")),
    known("", "export-file", Value, Refused("list the variables with --export, or use #HOIST --env-file")),
    known("", "gid", Value, Refused("use #HOIST --user UID:GID")),
    known("", "gpus-per-socket", Value, Refused("use --gpus-per-node")),
    known("L", "licenses", Value, Refused("the queue does not track licenses")),
    known("F", "nodefile", Value, Refused("use --nodelist")),
    known("", "tres-per-task", Value, Refused("use --cpus-per-task and --gpus-per-task")),
    known("", "uid", Value, Refused("use #HOIST --for USER")),
];

/// Finds an option by its letter, its long name, or a beginning that only its name has.
pub fn find(name: &str) -> Option<&'static SlurmOption> {
    if name.len() == 1 {
        return SLURM_OPTIONS.iter().find(|known| known.letter == name);
    }
    by_long_name(SLURM_OPTIONS, name, |known| known.name)
}

/// Finds an option as `getopt_long` does: by its whole name, or by a beginning that is not ambiguous.
pub fn by_long_name<'a, T>(options: &'a [T], name: &str, name_of: fn(&T) -> &str) -> Option<&'a T> {
    let mut similar = options.iter().filter(|option| name_of(option).starts_with(name));
    let only = similar.next().filter(|_| similar.next().is_none());
    options.iter().find(|option| name_of(option) == name).or(only)
}

/// The variables that set options, without the command's prefix.
const INPUT_VARIABLES: [(&str, &str); 29] = [
    ("ACCOUNT", "account"),
    ("ARRAY_INX", "array"),
    ("CONSTRAINT", "constraint"),
    ("CPUS_PER_GPU", "cpus-per-gpu"),
    ("ERROR", "error"),
    ("EXCLUSIVE", "exclusive"),
    ("EXPORT", "export"),
    ("GPUS", "gpus"),
    ("GPUS_PER_NODE", "gpus-per-node"),
    ("GPUS_PER_TASK", "gpus-per-task"),
    ("GRES", "gres"),
    ("INPUT", "input"),
    ("JOB_NAME", "job-name"),
    ("MEM_PER_CPU", "mem-per-cpu"),
    ("MEM_PER_GPU", "mem-per-gpu"),
    ("MEM_PER_NODE", "mem"),
    ("NO_REQUEUE", "no-requeue"),
    ("OPEN_MODE", "open-mode"),
    ("OUTPUT", "output"),
    ("PARTITION", "partition"),
    ("QOS", "qos"),
    ("REQUEUE", "requeue"),
    ("RESERVATION", "reservation"),
    ("SIGNAL", "signal"),
    ("TIMELIMIT", "time"),
    ("WAIT", "wait"),
    ("CLUSTERS", "clusters"),
    ("DISTRIBUTION", "distribution"),
    ("WCKEY", "wckey"),
];

/// Returns the options that variables such as `SBATCH_ACCOUNT` set.
pub fn from_variables(prefix: &str, around: &CallerEnvironment) -> Vec<String> {
    let option = |(variable, name): &(&str, &str)| {
        let value = around.var(&format!("{prefix}_{variable}")).filter(|value| !value.is_empty())?;
        Some(if find(name)?.takes == Value { format!("--{name}={value}") } else { format!("--{name}") })
    };
    INPUT_VARIABLES.iter().filter_map(option).collect()
}
