//! `srun` inside a job: runs a command on each of the job's tasks.

use std::{
    collections::VecDeque,
    ffi::OsString,
    io::{self, IsTerminal},
    path::PathBuf,
};

use super::{
    gpus::{self, GpuRequest},
    input::InputChoice,
    launch::{self, JobStep, StepMode},
    names::hosts,
    number, shell,
    slots::{self, HeldSlots, SlotRequest},
    task::StepTask,
    variable,
};

/// Options with a value that have an effect here.
const VALUE_OPTIONS: &[(&str, &str)] = &[
    ("n", "ntasks"),
    ("N", "nodes"),
    ("c", "cpus-per-task"),
    ("o", "output"),
    ("e", "error"),
    ("i", "input"),
    ("D", "chdir"),
    ("w", "nodelist"),
    ("x", "exclude"),
    ("r", "relative"),
    ("J", "job-name"),
    ("", "ntasks-per-node"),
    ("", "export"),
    ("", "open-mode"),
    ("", "gpus-per-task"),
    ("G", "gpus"),
    ("", "gres"),
    ("", "gpus-per-node"),
    ("", "mpi"),
    ("", "tasks-per-node"),
    ("", "container-image"),
    ("", "container-mounts"),
    ("", "container-workdir"),
];
/// Options with a value that have no effect inside a job's container, as the job's resources are fixed.
const IGNORED_VALUE_OPTIONS: &[(&str, &str)] = &[
    ("t", "time"),
    ("m", "distribution"),
    ("p", "partition"),
    ("A", "account"),
    ("W", "wait"),
    ("B", "extra-node-info"),
    ("C", "constraint"),
    ("T", "threads"),
    ("", "mem"),
    ("", "mem-per-cpu"),
    ("", "mem-per-gpu"),
    ("", "mem-bind"),
    ("", "gpus-per-socket"),
    ("", "gpu-bind"),
    ("", "gpu-freq"),
    ("", "gres-flags"),
    ("", "cpu-bind"),
    ("", "cpu-freq"),
    ("", "hint"),
    ("", "signal"),
    ("", "jobid"),
    ("", "profile"),
    ("", "propagate"),
    ("", "sockets-per-node"),
    ("", "cores-per-socket"),
    ("", "threads-per-core"),
    ("", "ntasks-per-core"),
    ("", "ntasks-per-gpu"),
    ("", "ntasks-per-socket"),
    ("", "comment"),
    ("", "qos"),
    ("", "acctg-freq"),
    ("", "tres-per-task"),
    ("", "tmp"),
    ("", "slurmd-debug"),
    ("", "epilog"),
    ("", "prolog"),
    ("", "task-epilog"),
    ("", "task-prolog"),
    ("", "wckey"),
    ("", "container-name"),
    // A step has all variables of the script.
    ("", "container-env"),
];
/// Options that need no value; long ones accept one after `=`, such as `--kill-on-bad-exit=1`.
const FLAG_OPTIONS: &[(&str, &str)] = &[
    ("l", "label"),
    ("u", "unbuffered"),
    ("K", "kill-on-bad-exit"),
    ("Q", "quiet"),
    ("v", "verbose"),
    ("s", "oversubscribe"),
    ("O", "overcommit"),
    ("E", "preserve-env"),
    ("X", "disable-status"),
    ("k", "no-kill"),
    ("", "exclusive"),
    ("", "exact"),
    ("", "overlap"),
    ("", "pty"),
    ("", "whole"),
    ("", "contiguous"),
    ("", "external-launcher"),
    ("", "no-container-mount-home"),
    ("", "container-mount-home"),
    ("", "container-writable"),
    ("", "container-remap-root"),
    ("", "no-container-entrypoint"),
];

/// Variables that set options, unless the command line does.
const OPTION_VARIABLES: [(&str, &str); 3] = [
    ("SLURM_KILL_BAD_EXIT", "kill-on-bad-exit"),
    ("SLURM_OPEN_MODE", "open-mode"),
    ("SRUN_CPUS_PER_TASK", "cpus-per-task"),
];

#[derive(Debug, Default)]
struct SrunOptions {
    tasks: Option<u32>,
    nodes: Option<u32>,
    per_node: Option<u32>,
    cpus: Option<u32>,
    gpus: Option<GpuRequest>,
    mpi: Option<String>,
    output: Option<String>,
    error: Option<String>,
    input: InputChoice,
    name: Option<String>,
    dir: Option<PathBuf>,
    on: Option<Vec<String>>,
    excluded: Vec<String>,
    relative: u32,
    export: Option<String>,
    append: bool,
    label: bool,
    kill: bool,
    overlap: bool,
    pty: bool,
    command: Vec<OsString>,
}

impl SrunOptions {
    fn parse(arguments: &[OsString]) -> Result<Self, String> {
        let mut options = Self { overlap: number("SLURM_OVERLAP") == Some(1), ..Self::default() };
        for (name, option) in OPTION_VARIABLES {
            variable(name).map_or(Ok(()), |value| options.option(option, &value))?;
        }

        let find = |table: &'static [(&str, &'static str)], name: &str| {
            let is = |(short, long): &&(&str, &str)| *long == name || name.len() == 1 && *short == name;
            table.iter().find(is).map(|(_, long)| *long)
        };
        let mut rest: VecDeque<OsString> = arguments.iter().cloned().collect();
        while let Some(argument) = rest.pop_front() {
            let text = argument.to_string_lossy().into_owned();
            if text == "--" {
                options.command = rest.into();
                break;
            }
            if !text.starts_with('-') || text == "-" {
                rest.push_front(argument);
                options.command = rest.into();
                break;
            }
            let (name, value) = match text.strip_prefix("--") {
                Some(long) => match long.split_once('=') {
                    Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
                    None => (long.to_owned(), None),
                },
                None => {
                    let letter: String = text.chars().skip(1).take(1).collect();
                    let after = text[1 + letter.len()..].trim_start_matches('=').to_owned();
                    (letter, Some(after).filter(|after| !after.is_empty()))
                }
            };
            if let Some(known) = find(FLAG_OPTIONS, &name) {
                let is_group =
                    name.len() == 1 && value.as_ref().is_some_and(|rest| !rest.starts_with(char::is_numeric));
                if is_group {
                    // Several short options after one dash.
                    rest.push_front(format!("-{}", value.unwrap_or_default()).into());
                    options.option(known, "")?;
                } else {
                    options.option(known, &value.unwrap_or_default())?;
                }
                continue;
            }
            let known = find(VALUE_OPTIONS, &name);
            if known.is_none() && find(IGNORED_VALUE_OPTIONS, &name).is_none() {
                let hint = if name.starts_with("container-") {
                    ": a job has a single container; set its options in the script's #SBATCH lines"
                } else {
                    ""
                };
                return Err(format!("--{name} is not supported inside a job{hint}"));
            }
            let next = |rest: &mut VecDeque<OsString>| rest.pop_front().map(|word| word.to_string_lossy().into_owned());
            let value = value.or_else(|| next(&mut rest)).ok_or_else(|| format!("{text} needs a value"))?;
            if let Some(known) = known {
                options.option(known, &value)?;
            }
        }
        Ok(options)
    }

    fn option(&mut self, name: &str, value: &str) -> Result<(), String> {
        let count = || {
            // `--nodes` may be a range.
            let first = value.split('-').next().unwrap_or_default();
            let count = first.parse::<u32>().ok().filter(|count| *count > 0);
            count.ok_or_else(|| format!("invalid --{name} {value:?}: expected a number above zero"))
        };
        match name {
            "ntasks" => self.tasks = Some(count()?),
            "nodes" => self.nodes = Some(count()?),
            "ntasks-per-node" | "tasks-per-node" => self.per_node = Some(count()?),
            "cpus-per-task" => self.cpus = Some(count()?),
            "gpus-per-task" => self.gpus = Some(GpuRequest::PerTask(gpus::count(value))),
            // The share of each task is more specific than that of the step.
            "gpus" | "gres" | "gpus-per-node" if matches!(self.gpus, Some(GpuRequest::PerTask(_))) => {}
            "gpus" => self.gpus = Some(GpuRequest::Total(gpus::count(value))),
            "gres" | "gpus-per-node" => self.gpus = Some(GpuRequest::PerNode(gpus::count(value))),
            "mpi" => self.mpi = Some(value.to_owned()),
            "output" => self.output = Some(value.to_owned()),
            "error" => self.error = Some(value.to_owned()),
            "input" => self.input = InputChoice::parse(value),
            "job-name" => self.name = Some(value.to_owned()),
            "exclude" => self.excluded = hosts(value)?,
            "container-remap-root" => shell::remap_root_warning().iter().for_each(|text| eprintln!("srun: {text}")),
            "chdir" | "container-workdir" => self.dir = Some(value.into()),
            "container-image" => check_image(value)?,
            "container-mounts" => check_mounts(value)?,
            "nodelist" => self.on = Some(hosts(value)?),
            "relative" => self.relative = value.parse().map_err(|_| format!("invalid --relative {value:?}"))?,
            "export" => self.export = Some(value.to_owned()),
            "open-mode" => self.append = value.starts_with('a'),
            "label" => self.label = true,
            "kill-on-bad-exit" => self.kill = value != "0",
            "overlap" | "oversubscribe" | "overcommit" => self.overlap = true,
            "pty" => self.pty = true,
            _ => {}
        }
        Ok(())
    }
}

/// Checks that a step asks for the image that the job runs in.
fn check_image(asked: &str) -> Result<(), String> {
    let own = variable("HOIST_JOB_IMAGE").unwrap_or_default();
    let name = asked.strip_prefix("docker://").unwrap_or(asked).replacen('#', "/", 1);
    if name.trim_end_matches(":latest") == own.trim_end_matches(":latest") {
        return Ok(());
    }
    Err(format!(
        "--container-image={asked}: all steps run in the job's container, whose image is {own}; submit another job, \
         with #SBATCH --container-image={asked}"
    ))
}

/// Checks that the job has the mounts that a step asks for.
fn check_mounts(asked: &str) -> Result<(), String> {
    let own = variable("HOIST_JOB_MOUNTS").unwrap_or_default();
    match asked.split(',').find(|mount| !mount.is_empty() && !own.split(',').any(|known| known == *mount)) {
        None => Ok(()),
        Some(mount) => Err(format!(
            "--container-mounts: {mount} was not known when the job was submitted, and a step cannot add a mount; \
             submit the job with --container-mounts={mount}"
        )),
    }
}

/// Runs a step and returns the highest exit code of its tasks.
pub fn main(arguments: &[OsString]) -> Result<u8, String> {
    let options = SrunOptions::parse(arguments)?;
    let serves_mpi = match options.mpi.clone().or_else(|| variable("SLURM_MPI_TYPE")).as_deref() {
        Some("list") => return super::print("MPI plugin types are...\n\tnone\n\tpmi2\n\tpmix\n"),
        Some("none") => false,
        None | Some("pmi2" | "openmpi") => true,
        Some(kind) if kind.starts_with("pmix") => true,
        Some(other) => return Err(format!("--mpi={other} is not supported: expected pmix, pmi2 or none")),
    };
    if options.command.is_empty() {
        return Err("missing command: usage: srun [OPTIONS] COMMAND [ARG...]".to_owned());
    }
    let nodes =
        hosts(&variable("SLURM_JOB_NODELIST").ok_or("SLURM_JOB_NODELIST is not set: srun must run inside a job")?)?;
    let step = slots::next_step();
    // If every task of the job runs the script, each one runs the step only for itself.
    let is_alone = nodes.len() > 1 && variable("HOIST_STEP_KEY").is_none();
    let mut tasks = if is_alone { vec![this_task()] } else { plan(&options, &nodes)? };
    let _held = take_resources(&options, &mut tasks, nodes.len(), is_alone)?;
    let mode = match (options.pty, io::stdin().is_terminal()) {
        (true, true) => StepMode::Terminal,
        (true, false) => StepMode::FirstTask,
        (false, _) => StepMode::AllTasks,
    };
    launch::run(&JobStep {
        number: step,
        nodes,
        tasks,
        cpus: options.cpus,
        serves_mpi: serves_mpi && !is_alone && !options.pty,
        mode,
        name: options.name,
        output: options.output,
        error: options.error,
        input: options.input,
        dir: options.dir,
        export: options.export,
        append: options.append,
        label: options.label,
        kill: options.kill,
        command: options.command,
    })
}

/// Waits for the step's CPUs and GPUs, and gives each task its GPUs.
fn take_resources(
    options: &SrunOptions,
    tasks: &mut [StepTask],
    nodes: usize,
    is_alone: bool,
) -> Result<Option<HeldSlots>, String> {
    // A shell stands for all tasks, so it keeps all of their GPUs.
    let gpus = options.gpus.or(number("SLURM_GPUS_PER_TASK").filter(|_| !options.pty).map(GpuRequest::PerTask));
    let of_job = variable("SLURM_JOB_GPUS").and_then(|gpus| u32::try_from(gpus.split(',').count()).ok());
    let available = of_job.or_else(|| number("SLURM_GPUS_ON_NODE")).unwrap_or(0);
    let mut requests = gpus.map_or(Ok(Vec::new()), |gpus| gpus.slots(tasks, available))?;
    let own_cpus = number("SLURM_CPUS_PER_TASK").unwrap_or(1);
    let on_nodes = number("SLURM_CPUS_ON_NODE").unwrap_or(1).saturating_mul(u32::try_from(nodes).unwrap_or(1));
    // Tasks may share CPUs, but all tasks of a job must be able to run at the same time.
    let of_tasks = default_tasks().saturating_mul(own_cpus);
    let wanted = options.cpus.unwrap_or(own_cpus).saturating_mul(u32::try_from(tasks.len()).unwrap_or(u32::MAX));
    requests.push(SlotRequest { pool: "cpu".to_owned(), wanted, all: on_nodes.max(of_tasks).min(4096) });
    // A step inside another step uses that step's resources.
    let is_nested = variable("SLURM_STEP_ID").is_some() && variable(launch::SHELL_STEP_VARIABLE).is_none();
    let shares = options.overlap || options.pty || is_alone || is_nested;
    let held = if shares { None } else { slots::take(&requests) };
    let visible: Vec<u32> = match variable("SLURM_STEP_GPUS").filter(|_| is_nested) {
        Some(list) => list.split(',').filter_map(|gpu| gpu.parse().ok()).collect(),
        None => (0..available).collect(),
    };
    let first = |request: &SlotRequest| visible.iter().copied().take(request.wanted as usize).collect();
    let numbers = held.as_ref().map_or_else(|| requests.iter().map(first).collect(), |held| held.numbers.clone());
    if let Some(gpus) = gpus {
        gpus.assign(tasks, &numbers);
    }
    Ok(held)
}

fn default_tasks() -> u32 {
    number("SLURM_NTASKS").or_else(|| number("HOIST_STEP_TASKS")).unwrap_or(1)
}

fn this_task() -> StepTask {
    let number = |name| number(name).unwrap_or(0);
    StepTask {
        rank: number("SLURM_PROCID"),
        local: 0,
        node: number("SLURM_NODEID"),
        node_in_step: number("SLURM_NODEID"),
        is_here: true,
        on_node: 1,
        gpus: None,
    }
}

/// Distributes the step's tasks over the job's nodes: like the job's own tasks, or evenly.
fn plan(options: &SrunOptions, nodes: &[String]) -> Result<Vec<StepTask>, String> {
    let mut places: Vec<usize> = match &options.on {
        Some(names) => {
            let place = |name: &String| nodes.iter().position(|node| node == name);
            let place = |name| place(name).ok_or_else(|| format!("--nodelist: the job has no node {name}"));
            names.iter().map(place).collect::<Result<_, _>>()?
        }
        None => (options.relative as usize..nodes.len()).collect(),
    };
    places.retain(|place| !options.excluded.contains(&nodes[*place]));
    let all = default_tasks();
    let tasks = match (options.tasks, options.per_node, options.nodes) {
        (Some(tasks), ..) => tasks,
        (None, Some(each), count) => each.saturating_mul(count.unwrap_or(u32::try_from(places.len()).unwrap_or(1))),
        // One task on each node, unless the job has more tasks.
        (None, None, Some(count)) if count != u32::try_from(nodes.len()).unwrap_or(0) => count,
        (None, None, None) if number("SLURM_NTASKS").is_none() => all.min(u32::try_from(places.len()).unwrap_or(1)),
        (None, None, _) => all,
    };
    let most = options.nodes.unwrap_or(tasks).min(tasks) as usize;
    if options.nodes.is_some_and(|count| count as usize > places.len()) {
        return Err(format!("the step needs more nodes than the job has ({})", places.len()));
    }
    places.truncate(most.max(1));
    if places.is_empty() {
        return Err("the job does not have enough nodes for the step".to_owned());
    }
    if tasks > 100_000 {
        return Err(format!("too many tasks ({tasks}): a step can have at most 100000"));
    }
    let count = u32::try_from(places.len()).unwrap_or(1);
    let (each, more) = (tasks / count, tasks % count);
    let mut planned = Vec::new();
    for (at, place) in (0..).zip(places) {
        let on_node = each + u32::from(at < more);
        planned.extend((0..on_node).map(|local| StepTask {
            rank: 0,
            local,
            node: u32::try_from(place).unwrap_or(0),
            node_in_step: at,
            is_here: place == 0,
            on_node,
            gpus: None,
        }));
    }
    (0..).zip(&mut planned).for_each(|(rank, task)| task.rank = rank);
    Ok(planned)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<SrunOptions, String> {
        SrunOptions::parse(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn option_parsing_stops_at_the_command() {
        let options = parse("-n4 --unbuffered -o out%t --cpu-bind none -ul --kill-on-bad-exit=1 python -n 3").unwrap();
        assert_eq!((options.tasks, options.label, options.kill), (Some(4), true, true));
        assert_eq!((options.output.as_deref(), options.command.len()), (Some("out%t"), 3));
        assert_eq!(parse("-N 1-1 -- -x").unwrap().nodes, Some(1));
        for wrong in ["-n0 x", "--multi-prog x", "-n", "--nodes=many x"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn tasks_are_distributed_over_nodes_in_blocks() {
        let nodes = ["a".to_owned(), "b".to_owned()];
        let planned = |line: &str| {
            let tasks = plan(&parse(line).unwrap(), &nodes)?;
            Ok::<_, String>(tasks.iter().map(|task| (task.rank, task.node, task.local)).collect::<Vec<_>>())
        };
        assert_eq!(planned("-n3 x").unwrap(), [(0, 0, 0), (1, 0, 1), (2, 1, 0)]);
        assert_eq!(planned("-n2 -w b x").unwrap(), [(0, 1, 0), (1, 1, 1)]);
        assert_eq!(planned("-N1 -n1 -r1 x").unwrap(), [(0, 1, 0)]);
        assert_eq!(plan(&parse("-n1 -w b x").unwrap(), &nodes).unwrap()[0].node_in_step, 0);
        assert!(planned("-N3 x").is_err() && planned("-w c x").is_err());
    }
}
