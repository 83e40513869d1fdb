//! `hoist route`

mod logs;

use hoist_args::route::{MaintenanceState, RouteAcmeArgs, RouteCommand, RouteLsArgs, RouteMaintenanceArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{ClientError, path_segment},
    failure::Failure,
    format::{ListLayout, ListRow, time},
};
use hoist_proto::spec::{AcmeSettings, ExternalAccount, RouteSummary, SecretText, route_host};

const ACME_PATH: &str = "/hoist/v1/routes/acme";
const MAINTENANCE_PATH: &str = "/hoist/v1/routes/maintenance";
const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
const ROUTE_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("URL", "ADDRESS"),
        ("Host", "HOST"),
        ("Path", "PATH"),
        ("Service", "SERVICE"),
        ("Port", "PORT"),
        ("Ready", "READY"),
        ("Certificate", "CERTIFICATE"),
        ("Expires", "EXPIRES"),
        ("Error", "ERROR"),
        ("Maintenance", "MAINTENANCE"),
    ],
    columns: "{{.URL}}\t{{.Service}}\t{{.Port}}\t{{.Ready}}\t{{.Certificate}}\t{{.Expires}}\t{{.Error}}",
    quiet: "{{.URL}}",
    may_drop: &["Port", "Expires", "Certificate"],
};

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: RouteCommand) -> CommandResult {
    match command {
        RouteCommand::Ls(args) => ls(cx, &args).await,
        RouteCommand::Logs(args) => logs::run(cx, &args).await,
        RouteCommand::Maintenance(args) => maintenance(cx, &args).await,
        RouteCommand::Acme(args) => acme(cx, args).await,
        RouteCommand::Ca => {
            cx.printer.text(cx.client.get("/hoist/v1/routes/authority").read::<String>().await?)?;
            Ok(Exit::OK)
        }
    }
}

async fn ls(cx: &Context, args: &RouteLsArgs) -> CommandResult {
    let routes: Vec<RouteSummary> = cx.client.get("/hoist/v1/routes").read().await?;
    let mut unlisted =
        if cx.client.is_limited_to_projects().await { Vec::new() } else { hosts_in_maintenance(cx).await? };
    unlisted.retain(|host| routes.iter().all(|route| route.host != *host));

    let row = |route: RouteSummary| {
        let error = route.error().cloned().unwrap_or_default();
        let ready = readiness(&route);
        ListRow::new()
            .set("URL", route.url)
            .set("Host", route.host)
            .set("Path", route.path)
            .set("Service", route.service)
            .set("Port", i64::from(route.port))
            .set("Ready", ready)
            .set("Certificate", route.certificate)
            .set("Expires", route.expires.map(|at| time::rfc3339(at.as_second())).unwrap_or_default())
            .set("Error", error)
            .set("Maintenance", route.in_maintenance)
    };
    let format = args.format.format.as_deref();
    let rows = hoist_cli_base::format::mark_last_known(cx, format, "Ready", routes.into_iter().map(row).collect());
    ROUTE_LIST.print(cx.printer, format, args.quiet, false, rows)?;

    if !unlisted.is_empty() {
        cx.printer.say(format!("Also in maintenance: {}", unlisted.join(", ")));
    }
    Ok(Exit::OK)
}

fn readiness(route: &RouteSummary) -> String {
    let tasks = match route {
        RouteSummary { is_stopped: true, .. } => "stopped".to_owned(),
        RouteSummary { is_asleep: true, .. } => "asleep".to_owned(),
        _ => route.ready_tasks.to_string(),
    };
    if route.in_maintenance { format!("{tasks} (maintenance)") } else { tasks }
}

async fn hosts_in_maintenance(cx: &Context) -> Result<Vec<String>, ClientError> {
    match cx.client.get(MAINTENANCE_PATH).read().await {
        Err(error) if is_older_daemon(&error) => Ok(Vec::new()),
        hosts => hosts,
    }
}

async fn maintenance(cx: &Context, args: &RouteMaintenanceArgs) -> CommandResult {
    let invalid = || format!("invalid host {:?}: expected a name such as shop.example.com, without a path", args.host);
    let host = route_host(&args.host).ok_or_else(|| Failure::new(invalid()))?;
    let path = format!("{MAINTENANCE_PATH}/{}", path_segment(&host));

    let unconfirmed: Vec<String> = match args.state {
        MaintenanceState::On => cx.client.put(&path).read().await.map_err(explain_older_daemon)?,
        MaintenanceState::Off => match cx.client.delete(&path).read().await {
            Err(error) if is_older_daemon(&error) => Vec::new(),
            nodes => nodes?,
        },
    };
    for node in unconfirmed {
        cx.printer.warn(format!("node {node} has not confirmed the change; it follows once it reaches a manager"));
    }

    match args.state {
        MaintenanceState::On => cx.printer.line(format!("Maintenance of {host} is on."))?,
        MaintenanceState::Off => {
            cx.printer.line(format!("Maintenance of {host} is off."))?;
            // This reveals a misspelled host, and a wildcard that still covers this one.
            let others = hosts_in_maintenance(cx).await?;
            if !others.is_empty() {
                cx.printer.say(format!("Still in maintenance: {}", others.join(", ")));
            }
        }
    }
    Ok(Exit::OK)
}

/// The API's routes for maintenance and for the log answer 404 only if they do not exist.
fn is_older_daemon(error: &ClientError) -> bool {
    error.status() == Some(404)
}

fn explain_older_daemon(error: ClientError) -> Failure {
    if !is_older_daemon(&error) {
        return error.into();
    }
    Failure::new("this command needs Hoist 0.10, but the daemon or its cluster's leader is older")
        .hint("upgrade it; hoist version and hoist node ls show the versions")
}

async fn acme(cx: &Context, args: RouteAcmeArgs) -> CommandResult {
    if args.off {
        cx.client.delete(ACME_PATH).done().await?;
    } else if let Some(email) = args.email {
        let external_account = match args.eab_id {
            Some(id) => {
                Some(ExternalAccount { id, key: SecretText(hoist_toolbox::text_file::read_stdin()?.trim().to_owned()) })
            }
            None => None,
        };
        let directory = args.directory.unwrap_or_else(|| LETS_ENCRYPT.to_owned());
        let settings = AcmeSettings { email, directory, external_account, dns_command: args.dns_command };
        cx.client.put(ACME_PATH).json(&settings)?.done().await?;
    }
    cx.printer.line(match cx.client.get(ACME_PATH).read::<Option<AcmeSettings>>().await? {
        Some(AcmeSettings { email, directory, dns_command, .. }) => {
            let check = dns_command.map_or("HTTP".to_owned(), |command| format!("DNS, through {command}"));
            format!("Certificates are ordered from {directory} for {email}, and checked by {check}.")
        }
        None => "No certificates are ordered.".to_owned(),
    })?;
    Ok(Exit::OK)
}
