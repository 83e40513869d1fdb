//! `sacctmgr` and `sshare`, only for programs that list the available accounts. These are Hoist's projects.

use hoist_proto::spec::QueueSpec;

use crate::{CommandResult, Context, Exit, failure::Failure};

/// `sacctmgr show user|account|association`: lists all accounts.
pub async fn sacctmgr(cx: &Context, words: &[String]) -> CommandResult {
    let plain: Vec<&str> = words.iter().map(String::as_str).filter(|word| !word.starts_with('-')).collect();
    match plain.as_slice() {
        ["show" | "list", what, ..] if ["user", "account", "assoc"].iter().any(|known| what.starts_with(known)) => {
            list(cx, "there are no accounts, so any name can be used").await
        }
        _ => Err(Failure::usage(format!("unsupported command: {}", [&["sacctmgr"], &plain[..]].concat().join(" ")))
            .hint("only \"sacctmgr show account\" is supported; set shares and quotas with \"hoist queue rules\"")),
    }
}

/// `sshare`: lists all accounts as well. Programs interpret an empty list as permission to use any name, so the reason
/// for it is printed only to standard error.
pub async fn sshare(cx: &Context) -> CommandResult {
    list(
        cx,
        "there are no accounts, so any name can be used; define them as projects with \"hoist queue rules\", and \
              see their usage with \"hoist usage\"",
    )
    .await
}

/// Prints one account per line. There are none if the rules do not name any projects, as all names are allowed then.
async fn list(cx: &Context, without: &str) -> CommandResult {
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    if rules.projects.is_empty() {
        cx.printer.say(without);
    }
    cx.printer.text(rules.projects.keys().map(|name| format!("{name}\n")).collect::<String>())?;
    Ok(Exit::OK)
}
