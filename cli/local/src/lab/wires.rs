//! `hoist lab cut`, `heal` and `slow`

use std::{collections::BTreeSet, net::IpAddr};

use hoist_args::lab::{LabCutArgs, LabHealArgs, LabSlowArgs};
use hoist_cli_base::failure::Failure;
use hoist_network::lab::TrafficShape;
use hoist_proto::unit;

use super::{
    failed,
    state::{LabMachine, LabState},
};

pub fn cut(args: &LabCutArgs, mut state: LabState) -> Result<(), Failure> {
    let inside: BTreeSet<String> = state.machines_by_name(&args.nodes)?.iter().map(|node| node.name.clone()).collect();
    let outside: BTreeSet<String> = if args.from.is_empty() {
        state.record.nodes.iter().map(|node| node.name.clone()).filter(|name| !inside.contains(name)).collect()
    } else {
        state.machines_by_name(&args.from)?.iter().map(|node| node.name.clone()).collect()
    };
    if let Some(both) = inside.intersection(&outside).next() {
        return Err(Failure::usage(format!("{both} cannot be cut off from itself")));
    }
    for one in &inside {
        for other in &outside {
            if !args.speaks {
                state.record.cuts.insert((one.clone(), other.clone()));
            }
            if !args.hears {
                state.record.cuts.insert((other.clone(), one.clone()));
            }
        }
    }
    apply(&state)
}

pub fn heal(args: &LabHealArgs, mut state: LabState) -> Result<(), Failure> {
    let nodes: BTreeSet<String> = if args.nodes.is_empty() {
        state.record.nodes.iter().map(|node| node.name.clone()).collect()
    } else {
        state.machines_by_name(&args.nodes)?.iter().map(|node| node.name.clone()).collect()
    };
    state.record.cuts.retain(|(from, to)| !nodes.contains(from) && !nodes.contains(to));
    for node in state.record.nodes.iter_mut().filter(|node| nodes.contains(&node.name) && !node.slow.is_empty()) {
        state.place.lab().shape(&node.name, TrafficShape::default()).map_err(|err| failed(&err))?;
        node.slow.clear();
    }
    apply(&state)
}

pub fn slow(args: &LabSlowArgs, mut state: LabState) -> Result<(), Failure> {
    let usage = |flag: &str, err: &dyn std::fmt::Display| Failure::usage(format!("invalid value for --{flag}: {err}"));
    let duration = |flag: &str, text: &Option<String>| {
        text.as_deref()
            .map_or(Ok(std::time::Duration::ZERO), |text| unit::parse_duration(text).map_err(|err| usage(flag, &err)))
    };
    let rate = args.rate.as_deref().map(unit::parse_bytes).transpose().map_err(|err| usage("rate", &err))?;
    let rate = rate.map(u32::try_from).transpose().map_err(|_| usage("rate", &"the maximum is 4g per second"))?;
    let loss = args.loss.unwrap_or(0.0);
    if !(0.0..=100.0).contains(&loss) {
        return Err(usage("loss", &"expected a number from 0 to 100"));
    }
    let shape = TrafficShape {
        rate: rate.filter(|rate| *rate > 0),
        delay: duration("delay", &args.delay)?,
        jitter: duration("jitter", &args.jitter)?,
        loss: loss / 100.0,
    };
    if shape == TrafficShape::default() {
        return Err(
            Failure::usage("--rate, --delay or --loss is missing").hint("to remove all limits, use hoist lab heal")
        );
    }
    let words = [("rate", &args.rate), ("delay", &args.delay), ("jitter", &args.jitter)];
    let mut words: Vec<String> =
        words.iter().filter_map(|(word, value)| Some(format!("{word} {}", value.as_deref()?))).collect();
    words.extend(args.loss.map(|loss| format!("loss {loss}%")));
    let names: Vec<String> = state.machines_by_name(&args.nodes)?.iter().map(|node| node.name.clone()).collect();
    for name in names {
        let outcome = state.place.lab().shape(&name, shape);
        if let Some(node) = state.record.nodes.iter_mut().find(|node| node.name == name) {
            // The previous settings are gone even after a failure.
            node.slow = if outcome.is_ok() { words.join(", ") } else { String::new() };
        }
        state.save()?;
        outcome.map_err(|err| failed(&err))?;
    }
    Ok(())
}

/// Makes each machine drop packets from the machines that it is cut off from.
pub(super) fn apply(state: &LabState) -> Result<(), Failure> {
    for node in &state.record.nodes {
        let mute = |other: &&LabMachine| {
            node.off || other.off || state.record.cuts.contains(&(other.name.clone(), node.name.clone()))
        };
        let mut sources: Vec<IpAddr> = state.record.nodes.iter().filter(mute).map(|other| other.address).collect();
        sources.extend(node.off.then_some(state.record.gateway));
        state.place.lab().block_incoming(&node.name, &sources).map_err(|err| failed(&err))?;
    }
    state.save()
}
