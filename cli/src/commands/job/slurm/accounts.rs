//! `sacctmgr` and `sshare`. Slurm's accounts are Hoist's projects.

use hoist_proto::spec::{QueueSpec, UsageRow};

use super::{
    getopt::{OptionSpec, ParsedOptions},
    table::{self, SlurmColumn},
};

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

const SSHARE_OPTIONS: &[OptionSpec] = &[
    ("o", "format", true),
    ("n", "noheader", false),
    ("P", "parsable2", false),
    ("A", "accounts", true),
    ("u", "users", true),
    ("U", "Users", false),
    ("a", "all", false),
];
const SSHARE_FORMAT: &str = "Account%-20,RawShares,NormShares,RawUsage%12,EffectvUsage%13";

/// `sshare`: lists the accounts with their shares, and the seconds in which the jobs that the caller may see held GPUs.
/// Programs interpret an empty list as permission to use any name, so the reason for it is printed only to standard
/// error.
pub async fn sshare(cx: &Context, words: &[String]) -> CommandResult {
    let options = ParsedOptions::read("sshare", words, SSHARE_OPTIONS)?;
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    let mut usage: Vec<UsageRow> = cx.client.get("/hoist/v1/usage").read().await?;
    let (users, accounts) = (options.list("users"), options.list("accounts"));
    usage.retain(|row| users.as_ref().is_none_or(|users| users.contains(&row.user)));
    let all: Vec<&String> = projects(&rules).collect();
    if all.is_empty() {
        cx.printer.say(
            "there are no accounts, so any name can be used; define them as projects with \"hoist queue rules\", and see \
             their usage with \"hoist usage\"",
        );
        return Ok(Exit::OK);
    }
    let share = |name: &str| rules.project(name).share.unwrap_or(1);
    let used = |name: Option<&str>| -> u64 {
        usage.iter().filter(|row| name.is_none() || row.project.as_deref() == name).map(|row| row.device_millis).sum()
    };
    let all_shares: f64 = all.iter().map(|name| f64::from(share(name))).sum();
    let value = |name: &str, column: &SlurmColumn| match column.field.to_lowercase().as_str() {
        "account" => name.to_owned(),
        "rawshares" => share(name).to_string(),
        "normshares" => format!("{:.6}", f64::from(share(name)) / all_shares.max(1.0)),
        "rawusage" => (used(Some(name)) / 1000).to_string(),
        "effectvusage" => format!("{:.6}", used(Some(name)) as f64 / used(None).max(1) as f64),
        _ => String::new(),
    };
    let columns = table::parse_field_list(options.value("format").unwrap_or(SSHARE_FORMAT), '%', 10);
    let line = |value: &dyn Fn(&SlurmColumn) -> String| {
        if options.has("parsable2") {
            return columns.iter().map(value).collect::<Vec<_>>().join("|") + "\n";
        }
        let cells: Vec<String> =
            columns.iter().map(|column| table::line(std::slice::from_ref(column), value)).collect();
        // Programs take each line of a single column for a name.
        format!("{}\n", if cells.len() == 1 { cells[0].trim().to_owned() } else { cells.join(" ") })
    };
    let heading = (!options.has("noheader")).then(|| line(&|column| column.heading.clone()));
    let is_shown = |name: &&String| {
        accounts.as_ref().is_none_or(|accounts| accounts.contains(name))
            && users.as_ref().is_none_or(|users| users.iter().any(|user| rules.project(name).admits(user)))
    };
    let rows = all.iter().copied().filter(is_shown).map(|name| line(&|column| value(name, column)));
    cx.printer.text(heading.into_iter().chain(rows).collect::<String>())?;
    Ok(Exit::OK)
}

fn projects(rules: &QueueSpec) -> impl Iterator<Item = &String> {
    rules.projects.keys().filter(|name| *name != QueueSpec::EVERYONE)
}

/// Prints one account per line. There are none if the rules do not name any projects, as all names are allowed then.
async fn list(cx: &Context, without: &str) -> CommandResult {
    let rules: QueueSpec = cx.client.get("/hoist/v1/queue").read().await?;
    if projects(&rules).next().is_none() {
        cx.printer.say(without);
    }
    cx.printer.text(projects(&rules).map(|name| format!("{name}\n")).collect::<String>())?;
    Ok(Exit::OK)
}
