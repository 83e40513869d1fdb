//! `hoist checkpoint`.

use clap::{Args, Subcommand};

// `hoist checkpoint …`
#[derive(Debug, Subcommand)]
#[command(defer = true)]
pub enum CheckpointCommand {
    /// Save the processes of a running container to disk, then stop it
    Create(CheckpointCreateArgs),
    /// List a container's checkpoints
    #[command(visible_alias = "list")]
    Ls(CheckpointLsArgs),
    /// Remove a checkpoint
    #[command(visible_alias = "remove")]
    Rm(CheckpointRmArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "Checkpoints need the program criu on the daemon's machine.\n\nExamples:
  hoist checkpoint create web before-lunch && hoist start --checkpoint before-lunch web
  hoist checkpoint create --leave-running --checkpoint-dir /srv/checkpoints web noon")]
pub struct CheckpointCreateArgs {
    /// Directory for the checkpoint, on the daemon's machine [default: with the container's data]
    #[arg(long, value_name = "DIR")]
    pub checkpoint_dir: Option<String>,
    /// Leave the container running
    #[arg(long)]
    pub leave_running: bool,
    /// Name or id of the container
    #[arg(value_name = "CONTAINER")]
    pub container: String,
    /// Name of the checkpoint
    #[arg(value_name = "CHECKPOINT")]
    pub checkpoint: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist checkpoint ls web")]
pub struct CheckpointLsArgs {
    /// Directory with the checkpoints, on the daemon's machine
    #[arg(long, value_name = "DIR")]
    pub checkpoint_dir: Option<String>,
    /// Name or id of the container
    #[arg(value_name = "CONTAINER")]
    pub container: String,
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist checkpoint rm web before-lunch")]
pub struct CheckpointRmArgs {
    /// Directory with the checkpoint, on the daemon's machine
    #[arg(long, value_name = "DIR")]
    pub checkpoint_dir: Option<String>,
    /// Name or id of the container
    #[arg(value_name = "CONTAINER")]
    pub container: String,
    /// Name of the checkpoint
    #[arg(value_name = "CHECKPOINT")]
    pub checkpoint: String,
}
