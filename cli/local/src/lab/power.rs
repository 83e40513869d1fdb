//! `hoist lab kill`, `stop` and `start`

use hoist_args::lab::{LabKillArgs, LabNodesArgs};
use hoist_cli_base::{failure::Failure, printer::Printer};

use super::{machine, state::LabState, wires};

pub fn kill(args: &LabKillArgs, mut state: LabState, printer: Printer) -> Result<(), Failure> {
    if !args.daemon {
        // Disconnect first, so that the other machines do not even see its connections close.
        switch(&mut state, &args.nodes, false)?;
    }
    for node in state.machines_by_name(&args.nodes)? {
        if args.daemon {
            machine::kill_daemon(&state.place, &node.name)?;
        } else {
            machine::cut_power(&state.place, &node.name)?;
            machine::clear_run_root(&state.place, &node.name)?;
            state.place.lab().unplug_containers(&node.name).map_err(|error| Failure::from_error(&error))?;
        }
        printer.line(&node.name)?;
    }
    Ok(())
}

/// Connects machines to the lab's network, or disconnects them.
fn switch(state: &mut LabState, names: &[String], on: bool) -> Result<(), Failure> {
    state.machines_by_name(names)?;
    for node in state.record.nodes.iter_mut().filter(|node| names.contains(&node.name)) {
        node.off = !on;
    }
    wires::apply(state)
}

pub fn stop(args: &LabNodesArgs, state: &LabState, printer: Printer) -> Result<(), Failure> {
    for node in state.machines_by_name(&args.nodes)? {
        machine::stop(&state.place, node)?;
        printer.line(&node.name)?;
    }
    Ok(())
}

pub fn start(args: &LabNodesArgs, mut state: LabState, printer: Printer) -> Result<(), Failure> {
    switch(&mut state, &args.nodes, true)?;
    for node in state.machines_by_name(&args.nodes)? {
        machine::start(&state.place, &node.name)?;
        printer.line(&node.name)?;
    }
    Ok(())
}
