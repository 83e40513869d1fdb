//! `hoist dashboard` and its users.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:
  hoist dashboard                   open the dashboard and print a link that signs in one browser
  hoist dashboard --port 9000       listen on a fixed port
  hoist dashboard --stop            sign everyone out and close the port
  hoist dashboard user add anna     let anna sign in from other machines"
)]
pub struct DashboardArgs {
    #[command(subcommand)]
    pub command: Option<DashboardCommand>,
    /// Port on 127.0.0.1 to listen on [default: any free port]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Also listen on this address for other machines, with TLS and passwords
    #[arg(long, value_name = "ADDRESS:PORT", requires_all = ["cert", "key"])]
    pub address: Option<String>,
    /// TLS certificate for --address
    #[arg(long, value_name = "FILE", requires = "address")]
    pub cert: Option<PathBuf>,
    /// Private key of the certificate
    #[arg(long, value_name = "FILE", requires = "address")]
    pub key: Option<PathBuf>,
    /// Print the link without opening a browser
    #[arg(long)]
    pub no_browser: bool,
    /// Stop the dashboard
    #[arg(long, conflicts_with_all = ["port", "address", "no_browser"])]
    pub stop: bool,
}

#[derive(Debug, Subcommand)]
pub enum DashboardCommand {
    /// Manage users who sign in from other machines
    #[command(subcommand_required = true, arg_required_else_help = true)]
    User {
        #[command(subcommand)]
        command: UserCommand,
    },
}

// `hoist dashboard user …`
#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user, or change a user's role and password
    Add(AddUserArgs),
    /// List users and their roles
    #[command(after_help = "Example:\n  hoist dashboard user ls")]
    Ls,
    /// Remove users and sign them out
    #[command(after_help = "Example:\n  hoist dashboard user rm anna")]
    Rm {
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
}

#[derive(Debug, Args)]
#[command(after_help = "Example:\n  hoist dashboard user add --role act anna")]
pub struct AddUserArgs {
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Role of the user
    #[arg(long, value_name = "ROLE", default_value = "look")]
    pub role: DashboardRole,
    /// Read the password from standard input
    #[arg(long)]
    pub password_stdin: bool,
}

/// The role of a dashboard user.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum DashboardRole {
    /// View everything except files, commands, and the values of variables and labels
    Look,
    /// View and change everything, like root on the command line
    Act,
}
