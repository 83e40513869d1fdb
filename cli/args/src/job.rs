//! Commands for jobs, their queue and their usage.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{
    ListFormat,
    create::{
        CreateFlags, LifecycleFlags, NetworkFlags, ProcessFlags, ResourceFlags, SecurityFlags, StorageFlags,
        WindowsFlags,
    },
};

// `hoist job …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum JobCommand {
    /// Submit a job, follow its output and exit with its exit code
    Run(Box<JobRunArgs>),
    /// Submit a job and print its number
    Submit(Box<SubmitArgs>),
    /// List jobs
    #[command(visible_aliases = ["list", "ps"])]
    Ls(JobLsArgs),
    /// Show details of jobs
    #[command(visible_alias = "inspect")]
    Show(JobShowArgs),
    /// Show the output of a job
    Logs(JobLogsArgs),
    /// Attach this terminal to a running job
    Attach(JobTaskArgs),
    /// Run a command in a running job
    Exec(JobExecArgs),
    /// Copy files out of a running or finished job
    Cp(JobCpArgs),
    /// Show the processes of a job
    Top(JobTaskArgs),
    /// Forward local ports to ports of a job until it ends
    Forward(ForwardArgs),
    /// Manage recurring jobs
    #[command(
        subcommand_required = true,
        arg_required_else_help = true,
        after_help = "Example:\n  hoist job submit --cron '0 3 * * *' --name nightly trainer python eval.py\n  hoist job cron ls"
    )]
    Cron {
        #[command(subcommand)]
        command: CronCommand,
    },
    /// Cancel jobs
    #[command(after_help = "Examples:\n  hoist job cancel 12 13_4 train\n  hoist job cancel --me --state pending")]
    Cancel(JobActionArgs),
    /// Change jobs: their priority, time limit or earliest start
    Update(JobUpdateArgs),
    /// Hold pending jobs so that they do not start until released
    #[command(after_help = "Example:\n  hoist job hold 12")]
    Hold(JobActionArgs),
    /// Release held jobs
    #[command(after_help = "Example:\n  hoist job release 12")]
    Release(JobActionArgs),
    /// Return running or finished jobs to the queue
    #[command(after_help = "Example:\n  hoist job requeue 12")]
    Requeue(JobRequeueArgs),
    /// Freeze running jobs, which keep their GPUs and memory (admins only)
    #[command(after_help = "Example:\n  hoist job suspend 12")]
    Suspend(JobActionArgs),
    /// Let suspended jobs continue (admins only)
    #[command(after_help = "Example:\n  hoist job resume 12")]
    Resume(JobActionArgs),
    /// Send a signal to running jobs
    #[command(after_help = "Example:\n  hoist job kill --signal USR1 --batch 12")]
    Kill(JobKillArgs),
    /// Wait until jobs finish, then print their exit codes
    #[command(after_help = "Example:\n  hoist job wait 12 && hoist job logs 12")]
    Wait(JobNamesArgs),
    /// Remove finished jobs and their output
    #[command(visible_alias = "remove", after_help = "Example:\n  hoist job rm --me --state completed")]
    Rm(JobNamesArgs),
}

#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "hoist job run [OPTIONS] IMAGE [COMMAND] [ARG...]",
    after_help = "Examples:
  hoist job run --gpus 1 trainer python train.py
  hoist job run --send . --fetch out trainer make        send this directory, and bring out back
  hoist job run -it --gpus 1 --time 2h trainer bash      a shell with a GPU, as soon as one is free
  hoist job run --service train                          a service of the compose file"
)]
pub struct JobRunArgs {
    #[command(flatten)]
    pub submit: SubmitFlags,
}

#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "hoist job submit [OPTIONS] IMAGE [COMMAND] [ARG...]",
    after_help = "Examples:
  hoist job submit --gpus 2 --time 4h trainer python train.py
  hoist job submit --array 1-20%4 --gpus 1 trainer sh -c 'python train.py --seed $HOIST_ARRAY_INDEX'
  hoist job submit --array 1-50 --send . trainer python sweep.py
  hoist job submit --tasks 4 --gpus 8 trainer torchrun train.py
  hoist job submit --script train.sh                     with lines such as #HOIST --image trainer"
)]
pub struct SubmitArgs {
    #[command(flatten)]
    pub submit: SubmitFlags,
}

// The flags that `job run` and `job submit` share: the job flags and the flags of `hoist run`.
#[derive(Debug, Clone, Default, Args)]
pub struct SubmitFlags {
    #[command(flatten)]
    pub job: JobFlags,
    #[command(flatten)]
    pub process: ProcessFlags,
    #[command(flatten)]
    pub network: NetworkFlags,
    #[command(flatten)]
    pub storage: StorageFlags,
    #[command(flatten)]
    pub resources: ResourceFlags,
    #[command(flatten)]
    pub security: SecurityFlags,
    #[command(flatten)]
    pub lifecycle: LifecycleFlags,
    #[command(flatten)]
    pub windows: WindowsFlags,
    /// Image, then the command and its arguments
    #[arg(value_name = "IMAGE", trailing_var_arg = true)]
    pub words: Vec<String>,
}

impl SubmitFlags {
    /// Returns the flags that are shared with `hoist run`.
    pub fn create(&self) -> CreateFlags {
        CreateFlags {
            process: self.process.clone(),
            network: self.network.clone(),
            storage: self.storage.clone(),
            resources: self.resources.clone(),
            security: self.security.clone(),
            lifecycle: self.lifecycle.clone(),
            windows: self.windows.clone(),
            words: self.words.clone(),
        }
    }
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Job")]
pub struct JobFlags {
    /// Number of tasks to start together, each with the requested resources [default: 1]
    #[arg(long, short = 'N', value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub tasks: Option<u32>,
    /// Layout of the tasks on nodes: packed, one-node or whole-nodes [default: packed]
    #[arg(long, value_name = "LAYOUT")]
    pub layout: Option<String>,
    /// Run only on matching nodes, such as node.labels.gpu==a100
    #[arg(long = "constraint", value_name = "CONSTRAINT")]
    pub constraints: Vec<String>,
    /// Partition to run in [default: the first one]
    #[arg(long, value_name = "NAME")]
    pub partition: Option<String>,
    /// Project to charge the usage to
    #[arg(long, value_name = "NAME")]
    pub project: Option<String>,
    /// Priority; jobs with a higher priority start first [default: 0]
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub priority: Option<i32>,
    /// Time limit, such as 90m; 0 means none. Jobs with a limit can start earlier, through backfill
    #[arg(long, value_name = "DURATION")]
    pub time: Option<String>,
    /// Signal to send before the time limit is reached, such as USR1@5m [default: 60s before]
    #[arg(long, value_name = "SIGNAL[@DURATION]")]
    pub signal: Option<String>,
    /// Time between the stop signal and killing the job
    #[arg(long, value_name = "DURATION")]
    pub grace: Option<String>,
    /// Set RANK, WORLD_SIZE and the like even in a session, or in a script that sbatch submits
    #[arg(long)]
    pub rank_variables: bool,
    /// Run beyond your quotas on idle resources, and give way when another job needs them
    #[arg(long)]
    pub preemptible: bool,
    /// Take all memory of each node, unless --memory is set
    #[arg(long)]
    pub all_memory: bool,
    /// Checkpoint the job when it is preempted or requeued, and resume from there; needs CRIU
    #[arg(long)]
    pub checkpoint: bool,
    /// With --checkpoint: directory for checkpoints, shared by all nodes [default: each node's own]
    #[arg(long, value_name = "DIR", requires = "checkpoint")]
    pub checkpoint_dir: Option<String>,
    /// Limit for each task's temporary files, such as 200g [default: the partition's]
    #[arg(long, value_name = "SIZE")]
    pub scratch: Option<String>,
    /// Raise a lower limit for temporary files to this size, as Slurm's --tmp does
    #[arg(long, value_name = "SIZE")]
    pub min_scratch: Option<String>,
    /// How often to retry the job if it fails [default: 0]
    #[arg(long, value_name = "N")]
    pub retries: Option<u32>,
    /// Start after another job: NUMBER, success:, failure:, end:, start: or same:NUMBER, or singleton
    #[arg(long = "after", value_name = "[HOW:]JOB")]
    pub after: Vec<String>,
    /// Earliest start: a date, a time or a delay, such as 16:00 or now+1hour
    #[arg(long, value_name = "TIME")]
    pub begin: Option<String>,
    /// Cancel the job if it has not started by this time
    #[arg(long, value_name = "TIME")]
    pub deadline: Option<String>,
    /// Submit the job on hold; it starts only after hoist job release
    #[arg(long)]
    pub hold: bool,
    /// Submit a job array with indices such as 1-20 or 1,4,9; %N limits how many run at the same time
    #[arg(long, value_name = "INDICES[%N]")]
    pub array: Option<String>,
    /// Submit the job on a schedule: five cron fields, or @hourly, @daily, @weekly, @monthly, @yearly
    #[arg(long, value_name = "SCHEDULE")]
    pub cron: Option<String>,
    /// Time zone of --cron, such as Europe/Berlin [default: this machine's]
    #[arg(long, value_name = "ZONE", requires = "cron")]
    pub zone: Option<String>,
    /// With --cron: skip a run while the previous job is pending or running
    #[arg(long, requires = "cron")]
    pub no_overlap: bool,
    /// With --cron: submit one job for the runs missed while no manager was running
    #[arg(long, requires = "cron")]
    pub catch_up: bool,
    /// Submit the job for another user; admins only
    #[arg(long = "for", value_name = "USER")]
    pub for_user: Option<String>,
    /// Send mail at these events: BEGIN, END, FAIL, TIME_LIMIT, ALL or NONE, separated by commas
    #[arg(long, value_name = "EVENTS")]
    pub mail_type: Option<String>,
    /// Recipient of the mail [default: your user name]
    #[arg(long, value_name = "ADDRESS")]
    pub mail_user: Option<String>,
    /// Send a snapshot of a directory, without ignored files; each task starts in a copy of it [default target: /code]
    #[arg(long, value_name = "DIR[:TARGET]", value_hint = clap::ValueHint::DirPath)]
    pub send: Option<String>,
    /// With job run: copy this relative path from the job to the same path here when it ends, even after a failure
    #[arg(long, value_name = "PATH")]
    pub fetch: Vec<PathBuf>,
    /// Run this script; lines at its top that begin with #HOIST or #SBATCH set flags
    #[arg(long, value_name = "FILE")]
    pub script: Option<PathBuf>,
    /// Image for a --script that does not name one: a name, a .sif file or an archive [env: HOIST_IMAGE]
    #[arg(long, value_name = "IMAGE")]
    pub image: Option<String>,
    /// Run a service of a compose file; its x-hoist-job key sets flags
    #[arg(long, value_name = "SERVICE", conflicts_with = "script")]
    pub service: Option<String>,
    /// Compose file for --service [default: the one in this directory]
    #[arg(long, short = 'f', value_name = "FILE")]
    pub file: Vec<PathBuf>,
}

// Selects jobs by owner or state.
#[derive(Debug, Default, Args)]
pub struct JobFilterArgs {
    /// Only your own jobs
    #[arg(long)]
    pub me: bool,
    /// Only the jobs of this user
    #[arg(long, value_name = "USER", conflicts_with = "me")]
    pub user: Option<String>,
    /// Only jobs in this state: pending, running, suspended, completed, failed, cancelled or timed_out
    #[arg(long, value_name = "STATE")]
    pub state: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  hoist job ls --me\n  hoist job ls --user ann --state running")]
pub struct JobLsArgs {
    /// Include finished jobs
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub which: JobFilterArgs,
    #[command(flatten)]
    pub format: ListFormat,
    /// Show job numbers only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job show 12 --format '{{.State}}'")]
pub struct JobShowArgs {
    /// Output format: json or a Go template
    #[arg(short, long, value_name = "FORMAT")]
    pub format: Option<String>,
    /// Number, NUMBER_INDEX or name
    #[arg(value_name = "JOB", required = true)]
    pub jobs: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job logs -f 12")]
pub struct JobLogsArgs {
    /// Follow the output
    #[arg(short, long)]
    pub follow: bool,
    /// Number of lines to show from the end
    #[arg(short = 'n', long, value_name = "N", default_value = "all", allow_hyphen_values = true)]
    pub tail: String,
    /// Show timestamps
    #[arg(short, long)]
    pub timestamps: bool,
    /// Show only this task; the first is 0
    #[arg(long, value_name = "RANK")]
    pub rank: Option<u32>,
    /// Number, NUMBER_INDEX or name
    #[arg(value_name = "JOB")]
    pub job: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job attach --rank 1 12")]
pub struct JobTaskArgs {
    /// Task of the job; the first is 0
    #[arg(long, value_name = "RANK", default_value = "0")]
    pub rank: u32,
    /// Number, NUMBER_INDEX or name
    #[arg(value_name = "JOB")]
    pub job: String,
}

#[derive(Debug, Args)]
#[command(
    override_usage = "hoist job exec [OPTIONS] JOB COMMAND [ARG...]",
    after_help = "Examples:\n  hoist job exec 12 nvidia-smi\n  hoist job exec -it --rank 1 12 bash"
)]
pub struct JobExecArgs {
    /// Task of the job; the first is 0
    #[arg(long, value_name = "RANK", default_value = "0")]
    pub rank: u32,
    /// Set an environment variable; without a value, take it from this shell
    #[arg(short, long = "env", value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Keep standard input open
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    pub tty: bool,
    /// User name or UID, optionally with :GROUP or :GID
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Job, command, arguments
    #[arg(value_name = "JOB", required = true, trailing_var_arg = true)]
    pub words: Vec<String>,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist job cp 12:out ./results
  hoist job cp --rank 1 12_3:/var/log/train.log .")]
pub struct JobCpArgs {
    /// Task of the job; the first is 0
    #[arg(long, value_name = "RANK", default_value = "0")]
    pub rank: u32,
    /// Print what was copied as JSON
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    pub format: Option<String>,
    /// File or directory; a relative path begins at the job's working directory, and DIR/. means only the contents
    #[arg(value_name = "JOB:PATH")]
    pub source: String,
    /// New name on this machine, or a directory to copy into
    #[arg(value_name = "PATH")]
    pub destination: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job forward 12 9000:8888")]
pub struct ForwardArgs {
    /// Task of the job; the first is 0
    #[arg(long, value_name = "RANK", default_value = "0")]
    pub rank: u32,
    /// Number, NUMBER_INDEX or name
    #[arg(value_name = "JOB")]
    pub job: String,
    /// Port of the job, preceded by the local port if it differs
    #[arg(value_name = "[[IP:]PORT:]PORT", required = true)]
    pub ports: Vec<String>,
}

#[derive(Debug, Subcommand)]
pub enum CronCommand {
    /// List recurring jobs and their next start
    #[command(visible_alias = "list")]
    Ls(CronLsArgs),
    /// Pause recurring jobs
    Pause(CronNamesArgs),
    /// Resume recurring jobs
    Resume(CronNamesArgs),
    /// Remove recurring jobs; jobs that were already submitted are kept
    #[command(visible_alias = "remove")]
    Rm(CronNamesArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job cron ls --format '{{.Name}} {{.Next}}'")]
pub struct CronLsArgs {
    #[command(flatten)]
    pub format: ListFormat,
    /// Show names only
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist job cron pause nightly")]
pub struct CronNamesArgs {
    #[arg(value_name = "NAME", required = true)]
    pub names: Vec<String>,
}

#[derive(Debug, Args)]
pub struct JobActionArgs {
    #[command(flatten)]
    pub names: JobNamesArgs,
    /// Print each changed job as a line of JSON
    #[arg(long, value_name = "FORMAT", value_parser = ["json"])]
    pub format: Option<String>,
}

#[derive(Debug, Args)]
pub struct JobRequeueArgs {
    /// Hold the jobs until they are released
    #[arg(long)]
    pub hold: bool,
    #[command(flatten)]
    pub action: JobActionArgs,
}

#[derive(Debug, Args)]
pub struct JobKillArgs {
    /// Signal to send
    #[arg(long, short = 's', value_name = "SIGNAL", default_value = "KILL")]
    pub signal: String,
    /// Send it only to the job's script
    #[arg(long, conflicts_with = "full")]
    pub batch: bool,
    /// Send it to the script and its programs at once, even if none of them handles it
    #[arg(long)]
    pub full: bool,
    #[command(flatten)]
    pub action: JobActionArgs,
}

#[derive(Debug, Args)]
pub struct JobNamesArgs {
    /// Job number (for an array, all its jobs), NUMBER_INDEX or name
    #[arg(value_name = "JOB", required_unless_present_any = ["me", "user", "state"])]
    pub jobs: Vec<String>,
    #[command(flatten)]
    pub which: JobFilterArgs,
}

#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist job update --time 8h --priority 5 12
  hoist job update --partition long 13            only the time limit of a running job can change")]
pub struct JobUpdateArgs {
    /// Priority; jobs with a higher priority start first
    #[arg(long, value_name = "N", allow_hyphen_values = true)]
    pub priority: Option<i32>,
    /// Maximum number of an array's jobs that run at once; 0 means no limit
    #[arg(long, value_name = "N")]
    pub array_limit: Option<u32>,
    /// Time limit, or a change such as +2h; only admins can extend a running job or exceed the partition's limit
    #[arg(long, value_name = "DURATION", allow_hyphen_values = true)]
    pub time: Option<String>,
    /// Partition to run in
    #[arg(long, value_name = "NAME")]
    pub partition: Option<String>,
    /// Project to charge the usage to
    #[arg(long, value_name = "NAME")]
    pub project: Option<String>,
    /// Earliest start: a date, a time or a delay, such as 16:00 or now+1hour
    #[arg(long, value_name = "TIME")]
    pub begin: Option<String>,
    /// Cancel the job if it has not started by this time
    #[arg(long, value_name = "TIME")]
    pub deadline: Option<String>,
    /// How often to retry the job if it fails
    #[arg(long, value_name = "N")]
    pub retries: Option<u32>,
    /// Job number (for an array, all its jobs), NUMBER_INDEX or name
    #[arg(value_name = "JOB", required = true)]
    pub jobs: Vec<String>,
}

// `hoist queue`
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist queue                      pending jobs, why they wait, and when they are expected to start
  hoist queue rules                print the queue's rules as YAML
  hoist queue rules lab.yaml       replace the rules")]
pub struct QueueArgs {
    #[command(subcommand)]
    pub command: Option<QueueCommand>,
    #[command(flatten)]
    pub format: ListFormat,
}

#[derive(Debug, Subcommand)]
pub enum QueueCommand {
    /// Show the rules, or replace them from a YAML file: partitions, shares, quotas, reservations
    Rules {
        /// File with the rules; - is standard input
        #[arg(value_name = "FILE")]
        file: Option<PathBuf>,
    },
}

// `hoist usage`
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  hoist usage --since 2026-11-01
  hoist usage --by project,user --format csv
  hoist usage --budgets
  hoist usage --waste")]
pub struct UsageArgs {
    /// Group by user, project, day or gpu (the model), or by several, separated by commas
    #[arg(long, value_name = "WHAT", default_value = "user", value_delimiter = ',', value_parser = ["user", "project", "day", "gpu"])]
    pub by: Vec<String>,
    /// Rank by the hours in which GPUs were held but idle
    #[arg(long)]
    pub waste: bool,
    /// Show what is left of the budgets of device hours in the current period
    #[arg(long, conflicts_with_all = ["by", "waste", "since", "until"])]
    pub budgets: bool,
    /// First day to include: YYYY-MM-DD
    #[arg(long, value_name = "DAY")]
    pub since: Option<String>,
    /// Last day to include: YYYY-MM-DD
    #[arg(long, value_name = "DAY")]
    pub until: Option<String>,
    /// Output format: table, json, csv, 'table TEMPLATE' or a Go template
    #[arg(long, value_name = "FORMAT")]
    pub format: Option<String>,
}

// Slurm's commands parse their own arguments.
#[derive(Debug, Args)]
pub struct SlurmArgs {
    #[arg(value_name = "ARG", trailing_var_arg = true, allow_hyphen_values = true)]
    pub words: Vec<String>,
}
