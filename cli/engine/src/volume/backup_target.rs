//! `hoist backup target` and `hoist backup check`

use std::{collections::BTreeMap, io::IsTerminal};

use hoist_args::backup::{BackupCheckArgs, TargetAddArgs, TargetCommand, TargetRmArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::each,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_proto::spec::{AddedBackupTarget, BackupTarget, NewBackupTarget, SecretText};

use crate::prompt::confirm;

const TARGETS_PATH: &str = "/hoist/v1/backup-targets";
const TARGET_LIST: ListLayout<'_> = ListLayout {
    headings: &[("Name", "NAME"), ("Address", "ADDRESS")],
    columns: "{{.Name}}\t{{.Address}}",
    quiet: "{{.Name}}",
    may_drop: &[],
};

fn target_path(name: &str) -> String {
    format!("{TARGETS_PATH}/{}", path_segment(name))
}

async fn targets(cx: &Context) -> Result<BTreeMap<String, String>, Failure> {
    Ok(cx.client.get(TARGETS_PATH).read().await?)
}

pub(super) async fn run(cx: &Context, command: TargetCommand) -> CommandResult {
    match command {
        TargetCommand::Add(args) => add(cx, args).await,
        TargetCommand::Ls(args) => {
            let row = |(name, address)| ListRow::new().set("Name", name).set("Address", address);
            let rows = targets(cx).await?.into_iter().map(row).collect();
            TARGET_LIST.print(cx.printer, args.format.format.as_deref(), args.quiet, false, rows)?;
            Ok(Exit::OK)
        }
        TargetCommand::Key(args) => {
            let key: SecretText = cx.client.post(format!("{}/key", target_path(&args.name))).read().await?;
            cx.printer.line(key.0)?;
            Ok(Exit::OK)
        }
        TargetCommand::Rm(args) => remove(cx, args).await,
    }
}

async fn add(cx: &Context, args: TargetAddArgs) -> CommandResult {
    let key = args
        .key_stdin
        .then(hoist_toolbox::text_file::read_stdin)
        .transpose()?
        .map(|key| SecretText(key.trim().to_owned()));
    let variables = BackupTarget::VARIABLES.iter().filter(|_| args.address.starts_with("s3"));
    let variables =
        variables.filter_map(|name| Some(((*name).to_owned(), SecretText(std::env::var(name).ok()?)))).collect();
    let request =
        cx.client.put(target_path(&args.name)).json(&NewBackupTarget { address: args.address, key, variables })?;
    let added: AddedBackupTarget =
        request.read().await.map_err(|error| match args.key_stdin || error.status() == Some(409) {
            true => Failure::from(error),
            false => Failure::from(error).hint("if the repository exists, give its key with --key-stdin"),
        })?;
    added.warnings.iter().for_each(|warning| cx.printer.warn(warning));
    if let Some(key) = added.key {
        cx.printer.say("Store this key outside the cluster. No backup can be read without it.");
        cx.printer.line(key.0)?;
    }
    Ok(Exit::OK)
}

async fn remove(cx: &Context, args: TargetRmArgs) -> CommandResult {
    let known = targets(cx).await?.into_keys().filter(|name| !args.force && args.names.contains(name));
    confirm_forgetting(cx, known.collect())?;

    each(cx, &args.names, |name| async move {
        cx.client.delete(target_path(name)).done().await?;
        Ok(name.to_owned())
    })
    .await
}

/// Asks before a command that erases this machine's state, unless other managers have that too.
///
/// # Errors
/// Fails if the user does not agree.
#[hoist_toolbox::boxed(local)]
pub async fn confirm_forgetting_all(cx: &Context, is_leaving: bool) -> Result<(), Failure> {
    let swarm = cx.client.info().await?.swarm;
    let is_last_copy = if is_leaving { swarm.managers == 1 } else { swarm.local_node_state == "inactive" };
    if !is_last_copy {
        return Ok(());
    }
    confirm_forgetting(cx, targets(cx).await.unwrap_or_default().into_keys().collect())
}

/// Scripts only get a warning.
fn confirm_forgetting(cx: &Context, names: Vec<String>) -> Result<(), Failure> {
    let Some(first) = names.first() else { return Ok(()) };
    let warning = format!(
        "this forgets the key of backup target {}, without which no backup there can be read",
        names.join(", ")
    );

    if !std::io::stdin().is_terminal() {
        cx.printer.warn(warning);
    } else if !confirm(cx, &format!("WARNING: {warning}."))? {
        return Err(Failure::new("nothing was changed").hint(format!("hoist backup target key {first} prints the key")));
    }
    Ok(())
}

pub(super) async fn check(cx: &Context, args: BackupCheckArgs) -> CommandResult {
    let names = if args.names.is_empty() { targets(cx).await?.into_keys().collect() } else { args.names };
    if names.is_empty() {
        return Err(Failure::new("there is no backup target to check").hint("hoist backup target add adds one"));
    }
    each(cx, &names, |name| async move {
        cx.printer.say(format!("Reading all data of {name}"));
        cx.client.post(format!("{}/check", target_path(name))).done().await?;
        Ok(name.to_owned())
    })
    .await
}
