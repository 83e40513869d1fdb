//! `hoist token`

use hoist_args::access::{TokenCommand, TokenCreateArgs, TokenLsArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::path_segment,
    each::each,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_link::access::AccessToken;
use hoist_proto::{
    spec::{CreatedToken, NewToken, TokenSummary},
    unit::parse_duration,
};
use jiff::Timestamp;

use crate::access::or_too_old;

const TOKENS_PATH: &str = "/hoist/v1/tokens";
const TOKEN_LIST: ListLayout<'_> = ListLayout {
    headings: &[("ID", "ID"), ("User", "USER"), ("Created", "CREATED"), ("Expires", "EXPIRES"), ("Status", "STATUS")],
    columns: "{{.ID}}\t{{.User}}\t{{.Created}}\t{{.Expires}}\t{{.Status}}",
    quiet: "{{.ID}}",
    may_drop: &["Created"],
};

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: TokenCommand) -> CommandResult {
    match command {
        TokenCommand::Create(args) => create(cx, args).await,
        TokenCommand::Ls(args) => ls(cx, &args).await,
        TokenCommand::Rm(args) => rm(cx, args.names).await,
    }
}

async fn create(cx: &Context, args: TokenCreateArgs) -> CommandResult {
    let wanted = NewToken { user: args.user, lifetime_seconds: parse_lifetime(&args.expires)? };
    let created: CreatedToken = cx.client.post(TOKENS_PATH).json(&wanted)?.read().await.map_err(or_too_old)?;

    created.warnings.iter().for_each(|warning| cx.printer.warn(warning));
    if args.format.is_some() {
        cx.printer.line(serde_json::to_string(&created)?)?;
        return Ok(Exit::OK);
    }

    let TokenSummary { id, user, expires, .. } = &created.summary;
    let end = expires.map_or("never expires".to_owned(), |time| format!("expires {time:.0}"));
    cx.printer.say(format!("Token {id} of {user} {end}. It is shown only now; set it as HOIST_TOKEN."));
    cx.printer.line(&created.token.0)?;
    Ok(Exit::OK)
}

fn parse_lifetime(text: &str) -> Result<Option<u64>, Failure> {
    if text == "never" {
        return Ok(None);
    }

    let seconds = parse_duration(text).ok().map(|lifetime| lifetime.as_secs()).filter(|seconds| *seconds > 0);
    seconds.map(Some).ok_or_else(|| {
        Failure::usage(format!(
            "invalid value {text:?} for --expires: expected a duration such as 12h or 90d, or never"
        ))
    })
}

async fn ls(cx: &Context, args: &TokenLsArgs) -> CommandResult {
    let tokens: Vec<TokenSummary> = cx.client.get(TOKENS_PATH).read().await.map_err(or_too_old)?;

    TOKEN_LIST.print(
        cx.printer,
        args.format.format.as_deref(),
        args.quiet,
        false,
        tokens.into_iter().map(row).collect(),
    )?;
    Ok(Exit::OK)
}

fn row(token: TokenSummary) -> ListRow {
    let has_expired = token.expires.is_some_and(|expires| expires <= Timestamp::now());

    ListRow::new()
        .set("ID", token.id.to_string())
        .set("User", token.user)
        .set("Created", format!("{:.0}", token.created))
        .set("Expires", token.expires.map_or("never".to_owned(), |time| format!("{time:.0}")))
        .set("Status", if has_expired { "expired" } else { "valid" })
}

async fn rm(cx: &Context, names: Vec<String>) -> CommandResult {
    let names = names.into_iter().map(without_secret).collect::<Result<Vec<_>, _>>()?;

    each(cx, &names, |name| async move {
        let request = cx.client.delete(format!("{TOKENS_PATH}/{}", path_segment(name)));
        let removed: Vec<TokenSummary> = request.read().await.map_err(or_too_old)?;
        Ok(removed.iter().map(|token| token.id.as_str()).collect::<Vec<_>>().join("\n"))
    })
    .await
}

/// Replaces a whole token, as someone has found it in a log, with its id.
fn without_secret(name: String) -> Result<String, Failure> {
    if !name.starts_with(AccessToken::PREFIX) {
        return Ok(name);
    }

    let token: AccessToken = name.parse().map_err(|error| Failure::from_error(&error))?;
    Ok(token.id.to_string())
}
