//! Commands for the cluster as a whole.

use std::{num::NonZeroUsize, path::PathBuf};

use clap::{Args, Subcommand};

use super::ListFormat;

// `hoist swarm …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum SwarmCommand {
    /// Show or rotate the root CA certificate
    Ca(CaArgs),
    /// Create a cluster, with this machine as its first manager
    Init(InitArgs),
    /// Join a cluster
    Join(JoinArgs),
    /// Show or rotate the join tokens
    JoinToken(JoinTokenArgs),
    /// Leave the cluster
    Leave(LeaveArgs),
    /// Back up or restore the state of the cluster
    #[command(after_help = "Example:\n  hoist swarm snapshot save swarm.snapshot")]
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Unlock this manager after a restart
    #[command(after_help = "Example:\n  hoist swarm unlock < key")]
    Unlock,
    /// Show or rotate the unlock key
    UnlockKey(UnlockKeyArgs),
    /// Change the settings of the cluster
    Update(UpdateArgs),
    /// Install a release on all nodes over SSH, while containers keep running
    Upgrade(UpgradeArgs),
}

// `hoist swarm snapshot …`
#[derive(Debug, Subcommand)]
pub enum SnapshotCommand {
    /// Restore a cluster from a snapshot, with this machine as its only manager
    Restore(SnapshotRestoreArgs),
    /// Save the cluster's whole state to an encrypted file
    Save(SnapshotSaveArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm snapshot save swarm.snapshot")]
pub struct SnapshotSaveArgs {
    /// File with the encryption key [default: a new key, which is printed]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Print only the key
    #[arg(short, long)]
    pub quiet: bool,
    /// File to write
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm snapshot restore swarm.snapshot < key")]
pub struct SnapshotRestoreArgs {
    /// Address to advertise to other nodes: an address or an interface, optionally with :PORT
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Address for traffic between containers
    #[arg(long, value_name = "ADDRESS")]
    pub data_path_addr: Option<String>,
    /// File with the snapshot's key [default: standard input]
    #[arg(long, value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Address on which to listen for other nodes
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:2377")]
    pub listen_addr: String,
    /// Snapshot to restore
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
}

// The settings that `init` and `update` share.
#[derive(Debug, Clone, Default, Args)]
pub struct SwarmSettingsFlags {
    /// Validity period of node certificates [default: 2160h]
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<String>,
    /// Heartbeat period of nodes; a node is down after three missed heartbeats [default: 5s]
    #[arg(long, value_name = "DURATION")]
    pub dispatcher_heartbeat: Option<String>,
    /// External certificate authority; not supported
    #[arg(long, value_name = "SPEC")]
    pub external_ca: Vec<String>,
    /// Number of nodes that keep each needed image that no registry has [default: 2]
    #[arg(long, value_name = "N")]
    pub image_copies: Option<u32>,
    /// Number of old Raft snapshots to keep; only 0 is supported
    #[arg(long, value_name = "N")]
    pub max_snapshots: Option<u64>,
    /// Number of log entries between Raft snapshots [default: 2000]
    #[arg(long, value_name = "N")]
    pub snapshot_interval: Option<u64>,
    /// Number of finished tasks to keep for each slot [default: 5]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    pub task_history_limit: Option<i64>,
    /// Require a key to unlock managers after a restart
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub autolock: Option<bool>,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm init --advertise-addr 10.0.0.1")]
pub struct InitArgs {
    /// Address to advertise to other nodes: an address or an interface, optionally with :PORT
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Availability of this node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    pub availability: String,
    /// Address for traffic between containers
    #[arg(long, value_name = "ADDRESS")]
    pub data_path_addr: Option<String>,
    /// UDP port for traffic between containers; 0 means 4789
    #[arg(long, value_name = "PORT", default_value = "0")]
    pub data_path_port: u16,
    /// Address pool for the subnets of overlay networks
    #[arg(long = "default-addr-pool", value_name = "CIDR")]
    pub default_addr_pools: Vec<String>,
    /// Prefix length of the subnets from that pool
    #[arg(long, value_name = "N", default_value = "24")]
    pub default_addr_pool_mask_length: u8,
    /// Create a new one-manager cluster from this manager's state, after the majority of managers is lost
    #[arg(long)]
    pub force_new_cluster: bool,
    /// Address on which to listen for other nodes
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:2377")]
    pub listen_addr: String,
    #[command(flatten)]
    pub settings: SwarmSettingsFlags,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm join --token SWMTKN-1-… 10.0.0.1:2377")]
pub struct JoinArgs {
    /// Address to advertise to other nodes [default: the address that the manager sees]
    #[arg(long, value_name = "ADDRESS")]
    pub advertise_addr: Option<String>,
    /// Availability of this node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active")]
    pub availability: String,
    /// Address for traffic between containers
    #[arg(long, value_name = "ADDRESS")]
    pub data_path_addr: Option<String>,
    /// Address on which to listen for other nodes
    #[arg(long, value_name = "ADDRESS", default_value = "0.0.0.0:2377")]
    pub listen_addr: String,
    /// Join token, as printed by hoist swarm join-token
    #[arg(long, value_name = "TOKEN")]
    pub token: String,
    /// Address of a manager
    #[arg(value_name = "HOST:PORT")]
    pub manager: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm join-token -q worker")]
pub struct JoinTokenArgs {
    /// Print only the token
    #[arg(short, long)]
    pub quiet: bool,
    /// Rotate the token; the old one becomes invalid
    #[arg(long)]
    pub rotate: bool,
    /// Role of the nodes that join: worker or manager
    #[arg(value_name = "ROLE")]
    pub role: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm leave --force")]
pub struct LeaveArgs {
    /// Leave even if this node is a manager
    #[arg(short, long)]
    pub force: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm unlock-key --rotate")]
pub struct UnlockKeyArgs {
    /// Print only the key
    #[arg(short, long)]
    pub quiet: bool,
    /// Rotate the key
    #[arg(long)]
    pub rotate: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm update --dispatcher-heartbeat 1s")]
pub struct UpdateArgs {
    #[command(flatten)]
    pub settings: SwarmSettingsFlags,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist swarm ca --rotate")]
pub struct CaArgs {
    /// Certificate of the new root CA, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca_cert: Option<PathBuf>,
    /// Private key of the new root CA, in PEM format
    #[arg(long, value_name = "FILE")]
    pub ca_key: Option<PathBuf>,
    /// Validity period of node certificates
    #[arg(long, value_name = "DURATION")]
    pub cert_expiry: Option<String>,
    /// Exit immediately instead of waiting until all nodes have new certificates
    #[arg(short, long)]
    pub detach: bool,
    /// External certificate authority; not supported
    #[arg(long, value_name = "SPEC")]
    pub external_ca: Vec<String>,
    /// Suppress progress output
    #[arg(short, long)]
    pub quiet: bool,
    /// Replace the root CA with a new one, or with --ca-cert and --ca-key
    #[arg(long)]
    pub rotate: bool,
}

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  hoist -c prod swarm upgrade --from ./release\n  hoist -c prod swarm upgrade --finish"
)]
pub struct UpgradeArgs {
    /// Check the nodes and print the plan, without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Raise the cluster's protocol after an upgrade; it cannot go back afterwards
    #[arg(long, conflicts_with_all = ["from", "parallel", "previous", "ssh", "sudo_password_stdin", "timeout", "unlock_key_stdin"])]
    pub finish: bool,
    #[command(flatten)]
    pub format: ListFormat,
    /// Directory with the release to install, or with the earlier one to go back to
    #[arg(long, value_name = "DIR", required_unless_present = "finish")]
    pub from: Option<PathBuf>,
    /// Number of workers to restart at once, after the first one
    #[arg(long, value_name = "N", default_value = "4")]
    pub parallel: NonZeroUsize,
    /// Directory with the installed release, for nodes whose .deb or .rpm is not stored
    #[arg(long, value_name = "DIR")]
    pub previous: Option<PathBuf>,
    /// SSH address of a node that "hoist node add" has not added
    #[arg(long, value_name = "NODE=ADDRESS")]
    pub ssh: Vec<String>,
    /// Read sudo's password from the first line of standard input
    #[arg(long)]
    pub sudo_password_stdin: bool,
    /// Time after which a node that is not ready gets its earlier release back
    #[arg(long, value_name = "DURATION", default_value = "2m")]
    pub timeout: String,
    /// Read the managers' unlock key from the next line of standard input
    #[arg(long)]
    pub unlock_key_stdin: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
}
