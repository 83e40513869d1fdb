//! `hoist lab …`: a test cluster on one machine.

mod down;
mod exec;
mod machine;
mod power;
mod show;
mod state;
mod up;
mod wires;

use std::path::Path;

use hoist_args::lab::LabCommand;
use hoist_cli_base::{CommandResult, Exit, contexts::ContextStore as Contexts, failure::Failure, printer::Printer};
use state::{LabPaths, LabState};

/// Runs a command for a lab. It does not use this machine's daemon.
pub fn run(
    command: LabCommand,
    data_root: &Path,
    run_root: &Path,
    contexts: &Contexts,
    printer: Printer,
) -> CommandResult {
    use LabCommand as C;
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new("only root can create the network namespaces of a lab").hint("use sudo"));
    }
    let place = |lab: &hoist_args::lab::LabSelector| LabPaths::for_lab(data_root, run_root, &lab.name);
    match command {
        C::Up(args) => up::run(&args, place(&args.lab)?, contexts, printer)?,
        C::Down(args) => down::run(&place(&args.lab)?, contexts, printer)?,
        C::Ls(args) => {
            let names = match &args.lab {
                Some(name) => vec![name.clone()],
                None => LabPaths::names(data_root),
            };
            let labs = names.iter().map(|name| LabState::load(LabPaths::for_lab(data_root, run_root, name)?));
            show::list(&args, &labs.collect::<Result<Vec<_>, _>>()?, printer)?;
        }
        C::Exec(args) => return exec::run(&args, &LabState::load(place(&args.lab)?)?),
        C::Cut(args) => wires::cut(&args, LabState::load(place(&args.lab)?)?)?,
        C::Heal(args) => wires::heal(&args, LabState::load(place(&args.lab)?)?)?,
        C::Slow(args) => wires::slow(&args, LabState::load(place(&args.lab)?)?)?,
        C::Kill(args) => power::kill(&args, LabState::load(place(&args.lab)?)?, printer)?,
        C::Stop(args) => power::stop(&args, &LabState::load(place(&args.lab)?)?, printer)?,
        C::Start(args) => power::start(&args, LabState::load(place(&args.lab)?)?, printer)?,
    }
    Ok(Exit::OK)
}

/// Converts an error with its causes to a single line.
fn failed(error: &(dyn std::error::Error + 'static)) -> Failure {
    Failure::from_error(error)
}
