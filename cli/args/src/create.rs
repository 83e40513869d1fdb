//! `run` and `create`, and the flags that define a container.

use std::path::PathBuf;

use clap::Args;

use crate::image::ContentTrustFlag;

// `hoist run`
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "hoist run [OPTIONS] IMAGE [COMMAND] [ARG...]",
    after_help = "Examples:
  hoist run --rm -it busybox                            a shell in a temporary container
  hoist run -d --name web -p 8080:80 nginx              a web server in the background
  hoist run --rm -v \"$PWD\":/src -w /src rust cargo build"
)]
pub struct RunArgs {
    #[command(flatten)]
    pub content_trust: ContentTrustFlag,
    #[command(flatten)]
    pub create: CreateFlags,
    /// Run in the background and print the container's id
    #[arg(short, long, help_heading = "Running")]
    pub detach: bool,
    /// Key sequence for detaching, such as ctrl-a,d
    #[arg(long, value_name = "KEYS", help_heading = "Running")]
    pub detach_keys: Option<String>,
    /// Forward signals to the container
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_value = "true", default_missing_value = "true", help_heading = "Running")]
    pub sig_proxy: bool,
}

// `hoist create`
#[derive(Debug, Args)]
#[command(
    disable_help_flag = true,
    override_usage = "hoist create [OPTIONS] IMAGE [COMMAND] [ARG...]",
    after_help = "Example:\n  hoist create --name job -v data:/data busybox tar czf /data/all.tgz /srv && hoist start -a job"
)]
pub struct CreateArgs {
    #[command(flatten)]
    pub content_trust: ContentTrustFlag,
    #[command(flatten)]
    pub create: CreateFlags,
}

// The flags that `run` and `create` share.
#[derive(Debug, Clone, Default, Args)]
pub struct CreateFlags {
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
    #[arg(value_name = "IMAGE", required = true, trailing_var_arg = true)]
    pub words: Vec<String>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Process")]
pub struct ProcessFlags {
    /// Attach to stdin, stdout or stderr
    #[arg(short, long = "attach", value_name = "STREAM")]
    pub attach: Vec<String>,
    /// Override the image's entrypoint; an empty value removes it
    #[arg(long, value_name = "PROGRAM")]
    pub entrypoint: Option<String>,
    /// Set an environment variable; without a value, take it from this shell
    #[arg(short, long = "env", value_name = "NAME[=VALUE]")]
    pub env: Vec<String>,
    /// Read environment variables from a file
    #[arg(long = "env-file", value_name = "FILE")]
    pub env_files: Vec<PathBuf>,
    /// Run an init process that forwards signals and reaps zombies
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    #[arg(value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    pub init: Option<bool>,
    /// Keep standard input open
    #[arg(short, long)]
    pub interactive: bool,
    /// Allocate a pseudo-terminal
    #[arg(short, long)]
    pub tty: bool,
    /// Run as yourself: with your user, groups, home directory and working directory
    #[arg(long, conflicts_with = "user")]
    pub as_me: bool,
    /// User name or UID, optionally with :GROUP or :GID
    #[arg(short, long, value_name = "USER")]
    pub user: Option<String>,
    /// Add the user to another group
    #[arg(long = "group-add", value_name = "GROUP")]
    pub group_add: Vec<String>,
    /// Working directory in the container
    #[arg(short, long, value_name = "DIR")]
    pub workdir: Option<String>,
    /// Print help
    #[arg(long, action = clap::ArgAction::Help)]
    pub help: Option<bool>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Network")]
pub struct NetworkFlags {
    /// Add an entry to /etc/hosts; the IP host-gateway is this machine's
    #[arg(long = "add-host", value_name = "NAME:IP")]
    pub add_host: Vec<String>,
    /// DNS server
    #[arg(long = "dns", value_name = "IP")]
    pub dns: Vec<String>,
    /// DNS option for resolv.conf
    #[arg(long = "dns-option", visible_alias = "dns-opt", value_name = "OPTION")]
    pub dns_option: Vec<String>,
    /// DNS search domain
    #[arg(long = "dns-search", value_name = "DOMAIN")]
    pub dns_search: Vec<String>,
    /// NIS domain name
    #[arg(long, value_name = "NAME")]
    pub domainname: Option<String>,
    /// Expose a port or a range of ports, without publishing it
    #[arg(long = "expose", value_name = "PORT[/PROTO]")]
    pub expose: Vec<String>,
    /// Host name of the container
    #[arg(short = 'h', long, value_name = "NAME")]
    pub hostname: Option<String>,
    /// IPv4 address
    #[arg(long, value_name = "IP")]
    pub ip: Option<std::net::Ipv4Addr>,
    /// IPv6 address
    #[arg(long, value_name = "IP")]
    pub ip6: Option<std::net::Ipv6Addr>,
    /// Add a link to another container
    #[arg(long = "link", value_name = "NAME[:ALIAS]")]
    pub link: Vec<String>,
    /// Link-local address
    #[arg(long = "link-local-ip", value_name = "IP")]
    pub link_local_ip: Vec<std::net::IpAddr>,
    /// MAC address
    #[arg(long, value_name = "MAC")]
    pub mac_address: Option<String>,
    /// Connect to a network: NAME, none, host, container:NAME, or name=NET,ip=…,alias=…
    #[arg(long = "network", visible_alias = "net", value_name = "NETWORK")]
    pub network: Vec<String>,
    /// Additional name of the container on the network
    #[arg(long = "network-alias", visible_alias = "net-alias", value_name = "NAME")]
    pub network_alias: Vec<String>,
    /// Publish a port or a range: [[IP:]HOST_PORT:]PORT[/PROTO]
    #[arg(short, long = "publish", value_name = "PORTS")]
    pub publish: Vec<String>,
    /// Publish all exposed ports to random ports of the host
    #[arg(short = 'P', long)]
    pub publish_all: bool,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Storage")]
pub struct StorageFlags {
    /// Attach a mount: type=bind|volume|tmpfs,src=…,dst=…[,readonly]
    #[arg(long = "mount", value_name = "MOUNT")]
    pub mount: Vec<String>,
    /// Mount the root file system read-only
    #[arg(long)]
    pub read_only: bool,
    /// Size of /dev/shm
    #[arg(long, value_name = "BYTES")]
    pub shm_size: Option<String>,
    /// Option for the storage driver
    #[arg(long = "storage-opt", value_name = "KEY=VALUE")]
    pub storage_opt: Vec<String>,
    /// Mount a tmpfs: PATH[:OPTIONS]
    #[arg(long = "tmpfs", value_name = "PATH")]
    pub tmpfs: Vec<String>,
    /// Bind-mount a directory or mount a volume: [SOURCE:]PATH[:OPTIONS]
    #[arg(short, long = "volume", value_name = "VOLUME")]
    pub volume: Vec<String>,
    /// Driver for volumes created by this command
    #[arg(long, value_name = "NAME")]
    pub volume_driver: Option<String>,
    /// Mount the volumes of another container
    #[arg(long = "volumes-from", value_name = "CONTAINER")]
    pub volumes_from: Vec<String>,
}

// Limits that `update` can change too.
#[derive(Debug, Clone, Default, Args)]
pub struct UpdatableLimits {
    /// Block I/O weight, 10 to 1000
    #[arg(long, value_name = "WEIGHT")]
    pub blkio_weight: Option<u16>,
    /// Period of the CPU quota, in microseconds
    #[arg(long, value_name = "USEC")]
    pub cpu_period: Option<i64>,
    /// CPU time allowed in each period, in microseconds
    #[arg(long, value_name = "USEC", allow_negative_numbers = true)]
    pub cpu_quota: Option<i64>,
    /// Period of the real-time CPU limit, in microseconds
    #[arg(long, value_name = "USEC")]
    pub cpu_rt_period: Option<i64>,
    /// Real-time CPU time allowed in each period, in microseconds
    #[arg(long, value_name = "USEC")]
    pub cpu_rt_runtime: Option<i64>,
    /// CPU shares (relative weight; the default is 1024)
    #[arg(short, long, value_name = "SHARES")]
    pub cpu_shares: Option<i64>,
    /// Number of CPUs, such as 1.5
    #[arg(long, value_name = "NUMBER")]
    pub cpus: Option<String>,
    /// CPUs to run on, such as 0-3,6
    #[arg(long, value_name = "LIST")]
    pub cpuset_cpus: Option<String>,
    /// NUMA memory nodes to use, such as 0,1
    #[arg(long, value_name = "LIST")]
    pub cpuset_mems: Option<String>,
    /// Memory limit, such as 512m
    #[arg(short, long, value_name = "BYTES")]
    pub memory: Option<String>,
    /// Soft memory limit, enforced when the machine runs low on memory
    #[arg(long, value_name = "BYTES")]
    pub memory_reservation: Option<String>,
    /// Limit for memory plus swap; -1 for unlimited swap
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true)]
    pub memory_swap: Option<String>,
    /// Maximum number of processes; -1 for no limit
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub pids_limit: Option<i64>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Resources")]
pub struct ResourceFlags {
    #[command(flatten)]
    pub limits: UpdatableLimits,
    /// Block I/O weight for a device
    #[arg(long = "blkio-weight-device", value_name = "PATH:WEIGHT")]
    pub blkio_weight_device: Vec<String>,
    /// Parent cgroup of the container
    #[arg(long, value_name = "PATH")]
    pub cgroup_parent: Option<String>,
    /// Add a host device: PATH[:PATH_INSIDE[:rwm]] or a CDI name
    #[arg(long = "device", value_name = "DEVICE")]
    pub device: Vec<String>,
    /// Add a rule to the allowed devices, such as 'c 13:* rwm'
    #[arg(long = "device-cgroup-rule", value_name = "RULE")]
    pub device_cgroup_rule: Vec<String>,
    /// Limit the read rate from a device, in bytes per second
    #[arg(long = "device-read-bps", value_name = "PATH:BYTES")]
    pub device_read_bps: Vec<String>,
    /// Limit the read rate from a device, in operations per second
    #[arg(long = "device-read-iops", value_name = "PATH:N")]
    pub device_read_iops: Vec<String>,
    /// Limit the write rate to a device, in bytes per second
    #[arg(long = "device-write-bps", value_name = "PATH:BYTES")]
    pub device_write_bps: Vec<String>,
    /// Limit the write rate to a device, in operations per second
    #[arg(long = "device-write-iops", value_name = "PATH:N")]
    pub device_write_iops: Vec<String>,
    /// GPUs to add: all, a number, or device=ID,…
    #[arg(long = "gpus", value_name = "GPUS")]
    pub gpus: Option<String>,
    /// Kernel memory limit
    #[arg(long, value_name = "BYTES", hide = true)]
    pub kernel_memory: Option<String>,
    /// Swappiness of the container's memory, 0 to 100
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub memory_swappiness: Option<i64>,
    /// Disable the OOM killer for the container
    #[arg(long)]
    pub oom_kill_disable: bool,
    /// Preference of the OOM killer for the container, -1000 to 1000
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub oom_score_adj: Option<i64>,
    /// Set a ulimit: NAME=SOFT[:HARD]
    #[arg(long = "ulimit", value_name = "ULIMIT")]
    pub ulimit: Vec<String>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Security and namespaces")]
pub struct SecurityFlags {
    /// Add a Linux capability
    #[arg(long = "cap-add", value_name = "CAP")]
    pub cap_add: Vec<String>,
    /// Drop a Linux capability
    #[arg(long = "cap-drop", value_name = "CAP")]
    pub cap_drop: Vec<String>,
    /// Cgroup namespace: private or host
    #[arg(long, value_name = "MODE")]
    pub cgroupns: Option<String>,
    /// IPC namespace: private, shareable, host, none or container:NAME
    #[arg(long, value_name = "MODE")]
    pub ipc: Option<String>,
    /// PID namespace: host or container:NAME
    #[arg(long, value_name = "MODE")]
    pub pid: Option<String>,
    /// Give the container extended privileges
    #[arg(long)]
    pub privileged: bool,
    /// Security option: seccomp=FILE|unconfined, apparmor=PROFILE, label=…, no-new-privileges
    #[arg(long = "security-opt", value_name = "OPTION")]
    pub security_opt: Vec<String>,
    /// Set a kernel parameter in the container's namespaces
    #[arg(long = "sysctl", value_name = "KEY=VALUE")]
    pub sysctl: Vec<String>,
    /// Give the container the daemon's socket and your registry logins; not for jobs
    #[arg(long)]
    pub use_api_socket: bool,
    /// User namespace: host or private
    #[arg(long, value_name = "MODE")]
    pub userns: Option<String>,
    /// UTS namespace: host or private
    #[arg(long, value_name = "MODE")]
    pub uts: Option<String>,
}

#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Container")]
pub struct LifecycleFlags {
    /// Add an annotation for the OCI runtime
    #[arg(long = "annotation", value_name = "KEY=VALUE")]
    pub annotation: Vec<String>,
    /// Write the container's id to a file
    #[arg(long, value_name = "FILE")]
    pub cidfile: Option<PathBuf>,
    /// Command that checks the container's health
    #[arg(long, value_name = "COMMAND")]
    pub health_cmd: Option<String>,
    /// Time between health checks
    #[arg(long, value_name = "DURATION")]
    pub health_interval: Option<String>,
    /// Consecutive failures that make the container unhealthy
    #[arg(long, value_name = "N")]
    pub health_retries: Option<i64>,
    /// Time between health checks during the start period
    #[arg(long, value_name = "DURATION")]
    pub health_start_interval: Option<String>,
    /// Time after the start in which failed health checks do not count
    #[arg(long, value_name = "DURATION")]
    pub health_start_period: Option<String>,
    /// Maximum duration of a health check
    #[arg(long, value_name = "DURATION")]
    pub health_timeout: Option<String>,
    /// Set a label
    #[arg(short, long = "label", value_name = "KEY[=VALUE]")]
    pub label: Vec<String>,
    /// Read labels from a file
    #[arg(long = "label-file", value_name = "FILE")]
    pub label_file: Vec<PathBuf>,
    /// Log driver
    #[arg(long, value_name = "NAME")]
    pub log_driver: Option<String>,
    /// Option for the log driver
    #[arg(long = "log-opt", value_name = "KEY=VALUE")]
    pub log_opt: Vec<String>,
    /// Name of the container
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Disable the image's health check
    #[arg(long)]
    pub no_healthcheck: bool,
    /// Platform of the image: OS[/ARCH[/VARIANT]]
    #[arg(long, value_name = "PLATFORM")]
    pub platform: Option<String>,
    /// When to pull the image: always, missing or never
    #[arg(long, value_name = "WHEN", default_value = "missing")]
    pub pull: PullMode,
    /// Suppress the pull output
    #[arg(short, long)]
    pub quiet: bool,
    /// Restart policy: no, always, unless-stopped, on-failure[:MAX]
    #[arg(long, value_name = "POLICY")]
    pub restart: Option<String>,
    /// Remove the container and its anonymous volumes when it exits
    #[arg(long)]
    pub rm: bool,
    /// OCI runtime to use
    #[arg(long, value_name = "NAME")]
    pub runtime: Option<String>,
    /// Signal that stops the container
    #[arg(long, value_name = "SIGNAL")]
    pub stop_signal: Option<String>,
    /// Seconds to wait for the container to stop before killing it
    #[arg(long, value_name = "SECONDS", allow_negative_numbers = true)]
    pub stop_timeout: Option<i64>,
}

// Flags that apply only to Windows; they are refused by name.
#[derive(Debug, Clone, Default, Args)]
pub struct WindowsFlags {
    #[arg(long, hide = true)]
    pub cpu_count: Option<i64>,
    #[arg(long, hide = true)]
    pub cpu_percent: Option<i64>,
    #[arg(long, hide = true)]
    pub io_maxbandwidth: Option<String>,
    #[arg(long, hide = true)]
    pub io_maxiops: Option<u64>,
    #[arg(long, hide = true)]
    pub isolation: Option<String>,
}

/// When to pull an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum PullMode {
    Always,
    #[default]
    Missing,
    Never,
}

impl PullMode {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "always",
            Self::Missing => "missing",
            Self::Never => "never",
        }
    }
}
