//! `hoist lab kill`, `stop` and `start`

use hoist_args::lab::{KillArgs, NodesArgs};
use hoist_cli_base::{failure::Failure, printer::Printer};

use super::{machine, state::State, wires};

pub fn kill(args: &KillArgs, mut state: State, printer: Printer) -> Result<(), Failure> {
    if !args.daemon {
        // First, so that the others do not even hear that its connections end.
        switch(&mut state, &args.nodes, false)?;
    }
    for node in state.named(&args.nodes)? {
        if args.daemon {
            machine::kill_daemon(&state.place, &node.name)?;
        } else {
            machine::cut_power(&state.place, &node.name)?;
            machine::erase_memory(&state.place, &node.name)?;
        }
        printer.line(&node.name)?;
    }
    Ok(())
}

/// Lets machines take part in the lab's network or not.
fn switch(state: &mut State, names: &[String], on: bool) -> Result<(), Failure> {
    state.named(names)?;
    for node in state.record.nodes.iter_mut().filter(|node| names.contains(&node.name)) {
        node.off = !on;
    }
    wires::apply(state)
}

pub fn stop(args: &NodesArgs, state: &State, printer: Printer) -> Result<(), Failure> {
    for node in state.named(&args.nodes)? {
        machine::stop(&state.place, node)?;
        printer.line(&node.name)?;
    }
    Ok(())
}

pub fn start(args: &NodesArgs, mut state: State, printer: Printer) -> Result<(), Failure> {
    switch(&mut state, &args.nodes, true)?;
    for node in state.named(&args.nodes)? {
        machine::start(&state.place, &node.name)?;
        printer.line(&node.name)?;
    }
    Ok(())
}
