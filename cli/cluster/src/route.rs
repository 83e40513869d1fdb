//! `hoist route`

use hoist_args::route::{RouteAcmeArgs, RouteCommand, RouteLsArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    format::{ListLayout, ListRow, time},
};
use hoist_proto::spec::{AcmeSettings, ExternalAccount, RouteSummary, SecretText};

const ACME_PATH: &str = "/hoist/v1/routes/acme";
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
    ],
    columns: "{{.URL}}\t{{.Service}}\t{{.Port}}\t{{.Ready}}\t{{.Certificate}}\t{{.Expires}}\t{{.Error}}",
    quiet: "{{.URL}}",
    may_drop: &["Port", "Expires", "Certificate"],
};

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: RouteCommand) -> CommandResult {
    match command {
        RouteCommand::Ls(args) => ls(cx, &args).await,
        RouteCommand::Acme(args) => acme(cx, args).await,
        RouteCommand::Ca => {
            cx.printer.text(cx.client.get("/hoist/v1/routes/authority").read::<String>().await?)?;
            Ok(Exit::OK)
        }
    }
}

async fn ls(cx: &Context, args: &RouteLsArgs) -> CommandResult {
    let routes: Vec<RouteSummary> = cx.client.get("/hoist/v1/routes").read().await?;
    let row = |route: RouteSummary| {
        let error = route.error().cloned().unwrap_or_default();
        ListRow::new()
            .set("URL", route.url)
            .set("Host", route.host)
            .set("Path", route.path)
            .set("Service", route.service)
            .set("Port", i64::from(route.port))
            .set("Ready", if route.is_asleep { "asleep".to_owned() } else { route.ready_tasks.to_string() })
            .set("Certificate", route.certificate)
            .set("Expires", route.expires.map(|at| time::rfc3339(at.as_second())).unwrap_or_default())
            .set("Error", error)
    };
    ROUTE_LIST.print(
        cx.printer,
        args.format.format.as_deref(),
        args.quiet,
        false,
        routes.into_iter().map(row).collect(),
    )?;
    Ok(Exit::OK)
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
