//! `hoist dashboard`

use std::{
    io::Read,
    path::Path,
    process::{Command, Stdio},
};

use hoist_docker::dto::dashboard::{DashboardOpenRequest, DashboardOpenResponse, DashboardUser};

use super::{each::each, registry::login::ask_password};
use hoist_proto::spec::AccessRules;

use crate::{
    CommandResult, Context, Exit,
    args::dashboard::{AddUserArgs, DashboardArgs, DashboardCommand, DashboardRole, UserCommand},
    client::{DaemonHost, path_segment},
    failure::Failure,
};

const DASHBOARD_PATH: &str = "/hoist/v1/dashboard";
const DASHBOARD_USERS_PATH: &str = "/hoist/v1/dashboard/users";

/// Prints a link that signs in one browser, and opens it if there is a desktop.
pub async fn run(cx: &Context, args: DashboardArgs) -> CommandResult {
    if let Some(DashboardCommand::User { command }) = args.command {
        return match command {
            UserCommand::Add(args) => add(cx, args).await,
            UserCommand::Ls => list(cx).await,
            UserCommand::Rm { names } => {
                each(cx, &names, |name| async move {
                    cx.client.delete(format!("{DASHBOARD_USERS_PATH}/{}", path_segment(name))).done().await?;
                    Ok(name.to_owned())
                })
                .await
            }
        };
    }
    if args.stop {
        cx.client.delete(DASHBOARD_PATH).done().await?;
        return Ok(Exit::OK);
    }
    let open = DashboardOpenRequest {
        port: args.port,
        certificate: absolute(args.cert.as_deref())?,
        key: absolute(args.key.as_deref())?,
        address: args.address,
    };
    let opened: DashboardOpenResponse = cx.client.post(DASHBOARD_PATH).json(&open)?.answer().await?;
    cx.printer.line(&opened.url)?;
    let port = opened.port;
    if open.address.is_some() {
        return Ok(Exit::OK);
    }
    if !matches!(cx.client.host(), DaemonHost::Unix(_)) {
        cx.printer.say(format!(
            "The link works only on the daemon's machine. To use it here, first run: ssh -L {port}:127.0.0.1:{port} \
            MACHINE"
        ));
    } else if cx.printer.err_is_terminal() {
        cx.printer.say("The link signs in one browser and expires after a minute.");
        if !args.no_browser && has_desktop() {
            // The link has been printed, so a missing browser is not an error.
            let mut browser = Command::new("xdg-open");
            browser.arg(&opened.url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
            let _ = browser.status();
        }
    }
    Ok(Exit::OK)
}

/// Returns an absolute path, because the daemon reads the file and has a different working directory.
fn absolute(path: Option<&Path>) -> Result<String, Failure> {
    let path = path.map(std::path::absolute).transpose()?.unwrap_or_default();
    Ok(path.display().to_string())
}

/// Returns whether a browser can be opened. As root, it would not be the user's own browser.
fn has_desktop() -> bool {
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    (is_set("WAYLAND_DISPLAY") || is_set("DISPLAY")) && !rustix::process::getuid().is_root()
}

async fn add(cx: &Context, args: AddUserArgs) -> CommandResult {
    let password = if args.password_stdin {
        let mut text = String::new();
        std::io::stdin().lock().read_to_string(&mut text)?;
        text.trim_end_matches(['\r', '\n']).to_owned()
    } else {
        ask_password(cx)?
    };
    let role = if args.role == DashboardRole::Act { "act" } else { "look" };
    let user = DashboardUser { name: args.name, role: role.to_owned(), password };
    cx.client.post(DASHBOARD_USERS_PATH).json(&user)?.done().await?;

    let rules: AccessRules = cx.client.get("/hoist/v1/access/rules").read().await.unwrap_or_default();
    if !rules.projects.is_empty() && rules.members().all(|member| *member != user.name) {
        cx.printer.warn(format!(
            "the access rules do not name {}, who has the role {role} on all pages unless a Unix group in them has this user",
            user.name
        ));
    }
    Ok(Exit::OK)
}

async fn list(cx: &Context) -> CommandResult {
    let users: Vec<DashboardUser> = cx.client.get(DASHBOARD_USERS_PATH).answer().await?;
    let width = users.iter().map(|user| user.name.len()).max().unwrap_or(0).max(4);
    cx.printer.line(format!("{:<width$}  ROLE", "NAME"))?;
    for user in users {
        cx.printer.line(format!("{:<width$}  {}", user.name, user.role))?;
    }
    Ok(Exit::OK)
}
