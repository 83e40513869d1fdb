//! `hoist buildx create`

use hoist_args::builders::BuildxCreateArgs;
use hoist_cli_base::{CommandResult, Context, Exit, client::DaemonHost, contexts::ContextStore, failure::Failure};
use hoist_toolbox::{hex, random};

use super::{
    CREATED_DRIVER, DEFAULT_BUILDER,
    store::{BuilderStatus, BuilderStore, NamedBuilder, is_valid_name},
};

/// The driver's options that confine builds. `build` has a flag of each name.
const CONFINING_OPTIONS: [&str; 9] = [
    "cgroup-parent",
    "cpu-period",
    "cpu-quota",
    "cpu-shares",
    "cpuset-cpus",
    "cpuset-mems",
    "memory",
    "memory-swap",
    "network",
];

const OTHER_MACHINE_HINT: &str = "to build on another machine, run \"hoist --context NAME build\"";

/// Creates a builder and prints its name.
pub fn create(cx: &Context, args: BuildxCreateArgs) -> CommandResult {
    check_location(cx, &args)?;
    check_options(cx, &args)?;

    let name = args.name.filter(|name| !name.is_empty()).unwrap_or_else(|| format!("builder-{}", hex(&random::<4>())));
    if !is_valid_name(&name) {
        return Err(Failure::new(format!(
            "invalid --name {name:?}: expected letters, digits, '.', '_' or '-', starting with a letter"
        )));
    }

    let store = BuilderStore::in_config_dir(&cx.config_dir);
    if name.eq_ignore_ascii_case(DEFAULT_BUILDER) || (args.node.is_none() && store.get(&name)?.is_some()) {
        return Err(Failure::new(format!("builder {name:?} already exists"))
            .hint(format!("select it with: hoist buildx use {name}")));
    }

    let builder = NamedBuilder {
        node: args.node.unwrap_or_else(|| format!("{name}0")),
        name,
        platforms: args.platforms,
        status: if args.bootstrap { BuilderStatus::Running } else { BuilderStatus::Inactive },
    };
    store.put(&builder)?;
    if args.select {
        store.set_current(&builder.name)?;
    }

    cx.printer.line(builder.name)?;
    Ok(Exit::OK)
}

/// Refuses a builder that is meant to run elsewhere than on the current daemon.
fn check_location(cx: &Context, args: &BuildxCreateArgs) -> Result<(), Failure> {
    let unsupported = if args.append {
        "--append".to_owned()
    } else if args.leave {
        "--leave".to_owned()
    } else if let Some(driver) = args.driver.as_deref().filter(|driver| !["", CREATED_DRIVER].contains(driver)) {
        format!("--driver {driver}")
    } else if let Some(endpoint) = args.endpoint.as_deref().filter(|endpoint| !is_current_daemon(cx, endpoint)) {
        format!("the endpoint {endpoint:?}")
    } else {
        return Ok(());
    };

    Err(Failure::new(format!(
        "{unsupported} is not supported: a builder is another name for that of the current daemon"
    ))
    .hint(OTHER_MACHINE_HINT))
}

fn is_current_daemon(cx: &Context, endpoint: &str) -> bool {
    let context = ContextStore::in_config_dir(&cx.config_dir).get(endpoint);
    let address = context.map_or_else(|_| endpoint.to_owned(), |context| context.docker().host);

    endpoint == cx.name || DaemonHost::parse(&address).is_ok_and(|host| host == *cx.client.host())
}

fn check_options(cx: &Context, args: &BuildxCreateArgs) -> Result<(), Failure> {
    let options = args.driver_options.iter().flat_map(|list| list.split(','));
    for (key, value) in options.filter_map(|option| option.trim_matches('"').split_once('=')) {
        let is_usual_network = key == "network" && ["host", "bridge", "default"].contains(&value);
        if CONFINING_OPTIONS.contains(&key) && !is_usual_network {
            return Err(Failure::new(format!(
                "--driver-opt {key}={value} is not supported: the builder has no container"
            ))
            .hint(format!("set it for each build: hoist build --{key} {value}")));
        }
        cx.printer.warn(format!("--driver-opt {key} is ignored: the builder has no container"));
    }

    if args.buildkitd_config.is_some() {
        cx.printer.warn("--buildkitd-config is ignored: set mirrors and insecure registries in daemon.json");
    }
    if args.buildkitd_flags.is_some() {
        cx.printer.warn("--buildkitd-flags is ignored: the builder is part of the daemon");
    }
    Ok(())
}
