//! Converts Slurm's options, from `#SBATCH` lines and from the command lines of `sbatch` and `srun`, to flags of a job.

use hoist_proto::spec::is_mailbox;

use super::{
    depend, mail,
    options::{OptionArity, OptionHandling, find},
    pyxis,
    values::{gpu_number, gpus, gpus_of, hosts, megabytes, time},
};

/// Flags that can be repeated.
const REPEATABLE_FLAGS: [&str; 5] = ["--after", "--constraint", "--env", "--mount", "--volume"];

/// The options of one job.
#[derive(Debug, Default)]
pub struct SbatchOptions {
    /// The corresponding flags of `hoist job submit`.
    pub flags: Vec<String>,
    /// Options that were ignored, as they are only hints and have no equivalent.
    pub passed_over: Vec<String>,
    /// The number of tasks in the job's steps, and of Slurm's nodes, each of which becomes a container.
    pub tasks: Option<u32>,
    pub nodes: Option<u32>,
    pub per_node: Option<u32>,
    pub cpus: Option<u32>,
    /// The memory per CPU in bytes; `per_gpu` uses the same unit.
    pub per_cpu: Option<u64>,
    per_gpu: Option<u64>,
    cpus_per_gpu: Option<u32>,
    /// GPUs for the whole job, and for each task.
    gpus: Option<String>,
    pub gpus_per_task: Option<String>,
    /// The number of GPUs on each node that `--gres` or `--gpus-per-node` requests.
    gpus_per_node: u32,
    tasks_per_gpu: Option<u32>,
    /// The number of nodes in `--nodelist`, if there are several.
    pub listed_nodes: Option<u32>,
    pub output: Option<String>,
    pub error: Option<String>,
    pub input: Option<String>,
    pub append: bool,
    pub chdir: Option<String>,
    pub partition: Option<String>,
    /// Whether the warning signal is sent to the script, and not to its steps.
    pub warns_script: bool,
    pub once: bool,
    pub mounts_home: bool,
    /// Whether the home directory is left out even for a job that runs as its owner.
    pub without_home: bool,
    /// The limits of the shell that the job inherits; `None` means all.
    pub propagate: Option<String>,
    /// The values of `--container-mounts`, one for each mount.
    pub mounts: Vec<String>,
    /// Whether the script gets only the variables that are listed, and no others of the submitting shell.
    pub exports_listed: bool,
    /// Options for `sbatch` itself.
    pub wait: bool,
    pub test_only: bool,
    /// The values of `--mail-type`, which may be given several times.
    mail_events: Vec<String>,
    pub lists_mpi: bool,
    pub parsable: bool,
    pub quiet: bool,
    pub wrap: Option<String>,
    pub help: bool,
    pub version: bool,
    pub pty: bool,
    pub job: Option<String>,
    /// The options that `srun` passes on to the step that it runs.
    pub of_steps: Vec<String>,
    /// All options by their long names, with their values.
    pub given: Vec<(&'static str, String)>,
    pub is_any: bool,
}

impl SbatchOptions {
    /// Parses options up to the first other argument, and returns its index.
    ///
    /// # Errors
    /// Returns an error for unknown options, and for unsupported ones that the job cannot run without.
    pub fn take(&mut self, words: &[String]) -> Result<usize, String> {
        self.is_any = true;
        let mut at = 0;
        let mut letters: Option<String> = None;
        loop {
            let word = match letters.take() {
                Some(word) => word,
                None => match words.get(at).filter(|word| word.starts_with('-') && *word != "-") {
                    Some(word) => {
                        at += 1;
                        word.clone()
                    }
                    None => break,
                },
            };
            if word == "--" {
                break;
            }
            let (name, mut value) = split(&word);
            let option = find(&name).ok_or_else(|| format!("unknown option {word}"))?;
            match option.takes {
                OptionArity::Value if value.is_none() => {
                    value = Some(words.get(at).ok_or_else(|| format!("{word} needs a value"))?.clone());
                    at += 1;
                }
                // `-vQ` combines two letters.
                OptionArity::Nothing if !word.starts_with("--") => {
                    letters = value.take().map(|rest| format!("-{rest}"))
                }
                _ => {}
            }
            let value = value.unwrap_or_default();
            self.given.push((option.name, value.clone()));
            match option.does {
                OptionHandling::Flag(flag) => self.flags.push(format!("{flag}={value}")),
                OptionHandling::Switch(flag) => self.flags.push(flag.to_owned()),
                OptionHandling::Nothing => {}
                OptionHandling::Advice => self.passed_over.push(format!("--{}", option.name)),
                OptionHandling::Refused(why) => return Err(format!("--{} is not supported: {why}", option.name)),
                OptionHandling::Special => self.special(option.name, &value)?,
            }
        }
        Ok(at)
    }

    fn special(&mut self, name: &str, value: &str) -> Result<(), String> {
        let wrong = |expected: &str| format!("invalid --{name} {value:?}: expected {expected}");
        let count = || value.parse::<u32>().ok().filter(|n| *n > 0).ok_or_else(|| wrong("a number above zero"));
        match name {
            "ntasks" => self.tasks = Some(count()?),
            "ntasks-per-node" | "tasks-per-node" => self.per_node = Some(count()?),
            "ntasks-per-gpu" => self.tasks_per_gpu = Some(count()?),
            "array" => self.flags.push(format!("--array={}", value.replace(['[', ']'], ""))),
            "propagate" => self.propagate = Some(value.to_uppercase()).filter(|list| !list.is_empty()),
            "mpi" if value == "list" => self.lists_mpi = true,
            "mpi" => self.flags.push(format!("--env=SLURM_MPI_TYPE={value}")),
            "mail-type" => {
                // A script must not be refused for events that Slurm has and Hoist has not.
                let (known, others): (Vec<_>, Vec<_>) =
                    value.split(',').partition(|event| mail::events(event).is_some());
                self.mail_events.extend(known.into_iter().map(str::to_owned));
                self.flags.extend(
                    (!self.mail_events.is_empty()).then(|| format!("--mail-type={}", self.mail_events.join(","))),
                );
                self.passed_over.extend(others.into_iter().map(|event| format!("--mail-type={event}")));
            }
            "mail-user" if is_mailbox(value) => self.flags.push(format!("--mail-user={value}")),
            "mail-user" => self.passed_over.push(format!("--mail-user={value}")),
            "qos" if value == "preemptible" => self.flags.push("--preemptible".into()),
            "qos" => {
                self.flags.retain(|flag| flag != "--preemptible");
                self.passed_over.push("--qos".into());
            }
            "test-only" => self.test_only = true,
            "no-container-mount-home" => self.without_home = true,
            "cpus-per-task" | "mincpus" => self.cpus = Some(count()?),
            "cpus-per-gpu" => self.cpus_per_gpu = Some(count()?),
            "nodes" => {
                // Of a range such as `2-4`, use the minimum, so that the job starts as early as possible.
                let least = value.split(['-', ',']).next().unwrap_or(value);
                let least = least.parse::<u32>().ok().filter(|nodes| *nodes > 0);
                self.nodes = Some(least.ok_or_else(|| wrong("a number of nodes, such as 2 or 2-4"))?);
            }
            "time" => {
                let time = time(value).ok_or_else(|| wrong("minutes, 4:00:00 or 1-12:30"))?;
                self.flags.push(format!("--time={}s", time.as_secs()));
            }
            "mem" => match megabytes(value).ok_or_else(|| wrong("a size such as 16G"))? {
                // The first flag replaces an earlier size.
                0 => self.flags.extend(["--memory=0b".into(), "--all-memory".into()]),
                bytes => self.flags.push(format!("--memory={bytes}b")),
            },
            "tmp" => {
                let bytes = megabytes(value).or_else(|| hoist_proto::unit::parse_bytes(value).ok());
                self.flags.push(format!("--min-scratch={}b", bytes.ok_or_else(|| wrong("a size such as 100G"))?));
            }
            "mem-per-cpu" => self.per_cpu = Some(megabytes(value).ok_or_else(|| wrong("a size such as 4G"))?),
            "mem-per-gpu" => self.per_gpu = Some(megabytes(value).ok_or_else(|| wrong("a size such as 64G"))?),
            "gpus" => self.gpus = Some(value.to_owned()),
            "gpus-per-task" => self.gpus_per_task = Some(value.to_owned()),
            "gpus-per-node" => self.gpu_flag(value)?,
            "gres" => {
                for one in value.split(',').filter(|one| !one.is_empty() && *one != "none") {
                    let one = one.strip_prefix("gres:").or(one.strip_prefix("gres/")).unwrap_or(one);
                    let rest = one.strip_prefix("gpu").filter(|rest| rest.is_empty() || rest.starts_with(':'));
                    let rest = rest
                        .ok_or_else(|| format!("--gres={one} is not supported: the only supported resource is gpu"))?;
                    self.gpu_flag(if rest.is_empty() { "1" } else { &rest[1..] })?;
                }
            }
            "signal" => {
                let (to, signal) = value.rsplit_once(':').unwrap_or(("", value));
                self.warns_script = to.contains('B');
                self.flags.push(format!("--signal={signal}"));
            }
            "dependency" => {
                self.flags.retain(|flag| !flag.starts_with("--after="));
                self.flags
                    .extend(depend::from_slurm_dependency(value)?.into_iter().map(|after| format!("--after={after}")));
            }
            "nice" => {
                // Slurm's priorities are in the thousands, so 100 Slurm units equal one priority level here. 100 is
                // also Slurm's default for `--nice`.
                let nice: i64 = if value.is_empty() { 100 } else { value.parse().map_err(|_| wrong("a number"))? };
                let steps = i64::try_from(nice.unsigned_abs().div_ceil(100)).unwrap_or(i64::MAX);
                self.flags.push(format!("--priority={}", -nice.signum() * steps));
            }
            "exclusive" if value.is_empty() => self.flags.push("--layout=whole-nodes".into()),
            "exclusive" => self.passed_over.push(format!("--exclusive={value}")),
            "exclude" => {
                let hosts = hosts(value).ok_or_else(|| wrong("names such as gpu[01-04]"))?;
                self.flags.extend(hosts.iter().map(|host| format!("--constraint=node.hostname!={host}")));
            }
            "nodelist" => {
                let hosts =
                    hosts(value).filter(|hosts| !hosts.is_empty()).ok_or_else(|| wrong("names such as gpu[01-04]"))?;
                self.listed_nodes = u32::try_from(hosts.len()).ok().filter(|count| *count > 1);
                self.require_any(hosts.iter().map(|host| format!("node.hostname=={host}")));
            }
            "constraint" => {
                let has_both = value.contains('|') && value.contains(['&', ',']);
                for features in value.split(['&', ',']).map(str::trim).filter(|features| !features.is_empty()) {
                    let is_name = |name: &str| {
                        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
                    };
                    if has_both || !features.split('|').all(is_name) {
                        return Err(format!(
                            "--constraint={value} is not supported: expected features such as a&b or a|b"
                        ));
                    }
                    self.require_any(features.split('|').map(|feature| format!("node.labels.{feature}==true")));
                }
            }
            "export" => {
                self.exports_listed = !value.split(',').any(|word| word == "ALL");
                self.export(value);
            }
            "kill-on-invalid-dep" if value.starts_with('y') => {}
            "kill-on-invalid-dep" => self.passed_over.push(format!("--kill-on-invalid-dep={value}")),
            "no-requeue" => self.once = true,
            "requeue" => self.once = false,
            "open-mode" => self.append = value.starts_with('a'),
            "output" => self.output = Some(value.to_owned()),
            "error" => self.error = Some(value.to_owned()),
            "input" => self.input = Some(value.to_owned()),
            "chdir" => self.chdir = Some(value.to_owned()),
            "partition" => self.partition = Some(value.split(',').next().unwrap_or(value).to_owned()),
            "wait" => self.wait = true,
            "parsable" => self.parsable = true,
            "quiet" => self.quiet = true,
            "wrap" => self.wrap = Some(value.to_owned()),
            "help" | "usage" => self.help = true,
            "version" => self.version = true,
            "pty" => self.pty = true,
            "jobid" => self.job = Some(value.to_owned()),
            "label" => self.of_steps.push("--label".to_owned()),
            "kill-on-bad-exit" => self.of_steps.push(format!("--kill-on-bad-exit={}", u8::from(value != "0"))),
            "container-image" => self.flags.push(format!("--image={}", pyxis::image(value))),
            "container-mounts" => {
                for mount in value.split(',').filter(|mount| !mount.is_empty()) {
                    self.flags.push(format!("--mount={}", pyxis::mount(mount)?));
                    self.mounts.push(mount.to_owned());
                }
            }
            "container-env" => self.export(value),
            "container-mount-home" => self.mounts_home = true,
            other => return Err(format!("--{other} is not supported")),
        }
        Ok(())
    }

    /// Adds a constraint that a node meets by meeting one of these.
    fn require_any(&mut self, alternatives: impl Iterator<Item = String>) {
        self.flags.push(format!("--constraint={}", alternatives.collect::<Vec<_>>().join("||")));
    }

    /// Sets the variables that are listed. They take precedence over the image's.
    fn export(&mut self, value: &str) {
        let mut variables: Vec<String> = Vec::new();
        let mut quote = None;
        let mut word = String::new();
        let mut take = |word: &mut String| {
            let name = word.split('=').next().unwrap_or_default();
            let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
            match variables.last_mut() {
                // The comma was part of a value.
                Some(last) if !is_name && last.contains('=') => last.push_str(&format!(",{word}")),
                _ if is_name && !["ALL", "NONE", "NIL"].contains(&word.as_str()) => variables.push(word.clone()),
                _ => {}
            }
            word.clear();
        };
        for c in value.chars() {
            match c {
                '\'' | '"' if quote == Some(c) => quote = None,
                '\'' | '"' if quote.is_none() => quote = Some(c),
                ',' if quote.is_none() => take(&mut word),
                c => word.push(c),
            }
        }
        take(&mut word);
        self.flags.extend(variables.into_iter().map(|variable| format!("--env={variable}")));
    }

    fn gpu_flag(&mut self, value: &str) -> Result<(), String> {
        if value != "0" {
            self.flags.push(format!("--gpus={}", gpus(value, 1)?));
            self.gpus_per_node = gpu_number(value)?;
        }
        Ok(())
    }

    /// Returns the number of containers, which correspond to Slurm's nodes. Unless several are requested, one runs all
    /// tasks.
    pub fn containers(&self) -> u32 {
        let by_tasks = || match (self.tasks, self.per_node) {
            (Some(tasks), Some(each)) => tasks.div_ceil(each),
            _ => 1,
        };
        let nodes = self.nodes.or(self.listed_nodes).unwrap_or_else(by_tasks);
        self.tasks.map_or(nodes, |tasks| nodes.min(tasks))
    }

    /// Returns the number of tasks in each step.
    pub fn all_tasks(&self) -> u32 {
        self.tasks.unwrap_or_else(|| self.containers().saturating_mul(self.per_node.unwrap_or(1)))
    }

    /// Completes the flags after the last option: per-task and per-CPU resources are converted to per-container
    /// resources.
    ///
    /// # Errors
    /// Returns an error if the counts are inconsistent.
    pub fn finish(&mut self) -> Result<(), String> {
        if let Some(each) = self.tasks_per_gpu {
            let all =
                self.gpus.as_deref().map_or(Ok(self.gpus_per_node.saturating_mul(self.containers())), gpu_number)?;
            match self.tasks {
                None if all == 0 => return Err("--ntasks-per-gpu needs --ntasks or a number of GPUs".into()),
                None => self.tasks = Some(all.saturating_mul(each)),
                Some(tasks) if all == 0 => self.gpus = Some(tasks.div_ceil(each).to_string()),
                Some(_) => {}
            }
        }
        let containers = self.containers();
        let each = self.all_tasks().div_ceil(containers);
        let (count, kind) = match (&self.gpus, &self.gpus_per_task) {
            (Some(all), _) => (Some(all.clone()), "gpus"),
            (None, Some(one)) => (Some(one.clone()), "gpus-per-task"),
            (None, None) => (None, ""),
        };
        let mut gpu_count = self.gpus_per_node;
        if let Some(text) = count.filter(|text| text != "0") {
            let one = gpu_number(&text)?;
            gpu_count = if kind == "gpus" { one } else { one.saturating_mul(each) };
            if kind == "gpus" && !gpu_count.is_multiple_of(containers) {
                return Err(format!("--gpus={text} cannot be divided among {containers} nodes"));
            }
            let factor = if kind == "gpus" { 1 } else { each };
            let share = if kind == "gpus" { containers } else { 1 };
            gpu_count /= share;
            self.flags.push(format!("--gpus={}", gpus_of(&text, gpu_number(&text)?.saturating_mul(factor) / share)?));
        }
        if let Some(cpus) = self.cpus_per_gpu {
            self.cpus = self.cpus.or(Some(cpus.saturating_mul(gpu_count.max(1)).div_ceil(each)));
        }
        if let Some(cpus) = self.cpus {
            self.flags.push(format!("--cpus={}", cpus.saturating_mul(each)));
        }
        let memory = match (self.per_cpu, self.per_gpu) {
            (Some(memory), _) => memory.saturating_mul(u64::from(self.cpus.unwrap_or(1).saturating_mul(each))),
            (None, Some(memory)) => memory.saturating_mul(u64::from(gpu_count.max(1))),
            (None, None) => 0,
        };
        if memory > 0 {
            self.flags.push(format!("--memory={memory}b"));
        }
        self.keep_last();
        Ok(())
    }

    /// Returns the single-valued flags parsed so far, which override those from earlier sources.
    pub fn single_values(mut self) -> Vec<String> {
        self.keep_last();
        self.flags.retain(|flag| !REPEATABLE_FLAGS.contains(&flag.split('=').next().unwrap_or_default()));
        self.flags
    }

    /// Keeps only the last occurrence of each flag, except for lists.
    fn keep_last(&mut self) {
        let name = |flag: &str| flag.split('=').next().unwrap_or_default().to_owned();
        let mut seen = Vec::new();
        let mut kept: Vec<String> = Vec::new();
        for flag in std::mem::take(&mut self.flags).into_iter().rev() {
            let name = name(&flag);
            if REPEATABLE_FLAGS.contains(&name.as_str()) || !seen.contains(&name) {
                kept.push(flag);
            }
            seen.push(name);
        }
        kept.reverse();
        self.flags = kept;
    }
}

/// Splits `--name=value`, `--name`, `-n4` or `-n` into the name without its dashes, and the value.
fn split(word: &str) -> (String, Option<String>) {
    if let Some(long) = word.strip_prefix("--") {
        return match long.split_once('=') {
            Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
            None => (long.to_owned(), None),
        };
    }
    let letter: String = word.chars().skip(1).take(1).collect();
    let rest = word.get(1 + letter.len()..).unwrap_or_default().trim_start_matches('=').to_owned();
    (letter, Some(rest).filter(|rest| !rest.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(lines: &[&str]) -> Result<SbatchOptions, String> {
        let mut sbatch = SbatchOptions::default();
        for line in lines {
            let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
            if sbatch.take(&words)? < words.len() {
                return Err(format!("{line} contains a word that is not an option"));
            }
        }
        sbatch.finish()?;
        Ok(sbatch)
    }

    fn flags(lines: &[&str]) -> String {
        read(lines).unwrap().flags.join(" ")
    }

    #[test]
    fn sbatch_options_are_converted_to_job_flags() {
        let lines = ["-J resnet -t 1-12", "--gres=gpu:h100:2 --mem=64G -c8", "--dependency=afterok:12:13,afterany:14"];
        let expected = "--name=resnet --time=129600s --gpus=\"count=2\",\"options=model=h100\" --memory=68719476736b \
                        --after=success:12 --after=success:13 --after=end:14 --cpus=8";
        assert_eq!(flags(&lines), expected);
        assert_eq!(flags(&["--mem=256MB --nice=100 --exclude=a,b[1-2]"]).matches("hostname!=").count(), 3);
        assert_eq!(flags(&["--mem-per-cpu=100M -n2 -c2"]), "--cpus=4 --memory=419430400b");
        assert_eq!(
            flags(&["--container-image=nvcr.io#nvidia/x:1 --container-mounts=/a,/b:/c:ro+rbind"]),
            "--image=nvcr.io/nvidia/x:1 --mount=type=bind,\"src=/a\",\"dst=/a\" --mount=type=bind,\"src=/b\",\"dst=/c\",readonly"
        );
        assert_eq!(flags(&["--export=ALL,A=1,2,B"]), "--env=A=1,2 --env=B");
        assert_eq!(flags(&["--container-env=A,B"]), "--env=A --env=B");
        assert_eq!(flags(&["-C ib&a100"]), "--constraint=node.labels.ib==true --constraint=node.labels.a100==true");
        assert_eq!(flags(&["-C a|b"]), "--constraint=node.labels.a==true||node.labels.b==true");
        assert_eq!(flags(&["--arr=[0-4]%2"]), "--array=0-4%2");
        for gpus in ["--gres=gpu:2", "--gpus-per-node=2", "--gpus=2", "-n2 --ntasks-per-gpu=1"] {
            assert_eq!(flags(&[gpus, "--mem-per-gpu=1M --cpus-per-gpu=3"]), "--gpus=2 --cpus=6 --memory=2097152b");
        }
        for wrong in [
            "--licenses=matlab",
            "--gres=fpga:1",
            "--constraint=a|b&c",
            "--ntasks-per-gpu=2",
            "--time=soon",
            "-J",
            "train.py",
            "--nosuch",
            "-N0",
        ] {
            assert!(read(&[wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn tasks_are_spread_over_nodes() {
        let sizes = |line: &str| {
            let sbatch = read(&[line]).unwrap();
            (sbatch.containers(), sbatch.all_tasks())
        };
        assert_eq!(sizes("-n4"), (1, 4));
        assert_eq!(sizes("--nodes=4 --ntasks-per-node=2"), (4, 8));
        assert_eq!(sizes("-n 8 --ntasks-per-node=3"), (3, 8));
        assert_eq!(sizes("--nodes=1-1"), (1, 1));
        assert_eq!(sizes("-w g[1-2] --tasks-per-node=2"), (2, 4));
        assert_eq!(sizes("-N2 --gres=gpu:2 --ntasks-per-gpu=2"), (2, 8));
        assert_eq!(flags(&["-N2 --gpus=8"]), "--gpus=4");
        assert_eq!(flags(&["-n4 --gpus-per-task=a100:2"]), "--gpus=\"count=8\",\"options=model=a100\"");
        assert!(read(&["-N3 --gpus=8"]).is_err());
    }

    #[test]
    fn scheduler_hints_are_ignored() {
        let sbatch = read(&["--comment x --quiet -vQ -o out --signal=B:USR1@300"]).unwrap();
        assert_eq!((sbatch.passed_over.as_slice(), sbatch.warns_script), (&["--comment".to_owned()][..], true));
        assert_eq!((sbatch.output.as_deref(), sbatch.quiet), (Some("out"), true));
    }
}
