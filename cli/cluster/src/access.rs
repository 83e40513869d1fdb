//! `hoist access`

use std::path::Path;

use hoist_args::access::{AccessCommand, AccessShowArgs};
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::ClientError,
    failure::Failure,
    format::{ListLayout, ListRow},
};
use hoist_proto::spec::{AccessRules, AccessSummary, ProjectGrant, ProjectRole, ProjectRule};
use hoist_toolbox::text_file;

const RULES_PATH: &str = "/hoist/v1/access/rules";
const GRANT_LIST: ListLayout<'_> = ListLayout {
    headings: &[("Project", "PROJECT"), ("Role", "ROLE"), ("Allowed", "MAY ALSO USE")],
    columns: "{{.Project}}\t{{.Role}}\t{{.Allowed}}",
    quiet: "{{.Project}}",
    may_drop: &[],
};

#[hoist_toolbox::boxed(local)]
pub async fn run(cx: &Context, command: AccessCommand) -> CommandResult {
    match command {
        AccessCommand::Rules(args) => match args.file {
            Some(path) => set_rules(cx, &path).await?,
            None => print_rules(cx, args.format.as_deref()).await?,
        },
        AccessCommand::Show(args) => show(cx, &args).await?,
    }
    Ok(Exit::OK)
}

/// Explains the answer of a daemon that does not know these routes.
pub fn or_too_old(error: ClientError) -> Failure {
    match error {
        ClientError::Refused { status: 404, message } if message == "page not found" => {
            Failure::new("this daemon knows no access rules").hint("It needs Hoist 0.15.0 or later.")
        }
        other => other.into(),
    }
}

async fn print_rules(cx: &Context, format: Option<&str>) -> Result<(), Failure> {
    let rules: AccessRules = cx.client.get(RULES_PATH).read().await.map_err(or_too_old)?;

    match format {
        Some("json") => cx.printer.line(serde_json::to_string(&rules)?)?,
        _ => cx.printer.text(serde_yaml::to_string(&rules).map_err(|error| Failure::from_error(&error))?)?,
    }
    Ok(())
}

async fn set_rules(cx: &Context, path: &Path) -> Result<(), Failure> {
    let text = if path == Path::new("-") { text_file::read_stdin()? } else { text_file::read(path)? };
    let rules = parse_rules(&text).map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?;

    let warnings: Vec<String> = cx.client.put(RULES_PATH).json(&rules)?.read().await.map_err(or_too_old)?;
    warnings.iter().for_each(|warning| cx.printer.warn(warning));
    Ok(())
}

/// An empty file is refused, as it would lock out everyone and is most likely what a failed command has left.
fn parse_rules(text: &str) -> Result<AccessRules, String> {
    hoist_toolbox::nesting::check_yaml(text).map_err(|error| error.to_string())?;

    // Only this type notices a project that is listed twice, and knows the merge key.
    let mut document: serde_yaml::Value = serde_yaml::from_str(text).map_err(|error| explain_syntax(&error, text))?;
    if document.is_null() {
        return Err("contains no rules; to remove all of them, use a file with {}".to_owned());
    }
    if !text.contains("<<") {
        // The text has the lines for a message.
        return serde_yaml::from_str(text)
            .map_err(|error| error.to_string().replace("expected u32", "expected a whole number"));
    }

    document.apply_merge().and_then(|()| serde_yaml::from_value(document)).map_err(|error| error.to_string())
}

fn explain_syntax(error: &serde_yaml::Error, text: &str) -> String {
    let rest = error.location().and_then(|place| text.get(place.index()..)).unwrap_or_default();
    let hint = if rest.starts_with(['@', '*']) { "; put a name that begins with @ or * in quotes" } else { "" };

    format!("{error}{hint}")
}

async fn show(cx: &Context, args: &AccessShowArgs) -> Result<(), Failure> {
    let summary: AccessSummary = cx.client.get("/hoist/v1/access").read().await.map_err(or_too_old)?;
    if args.format.as_deref() == Some("json") {
        return cx.printer.line(serde_json::to_string(&summary)?);
    }

    let AccessSummary { rights, token, endpoint } = summary;
    cx.printer.line(format!("User:      {}", rights.user))?;
    if let Some(token) = token {
        let expires = token.expires.map_or("never expires".to_owned(), |time| format!("expires {time:.0}"));
        cx.printer.line(format!("Token:     {}, {expires}", token.id))?;
    }
    if let Some(endpoint) = endpoint {
        cx.printer.line(format!("Endpoint:  {endpoint}"))?;
    }

    if rights.is_admin {
        return cx.printer.line("Rights:    admin, which is equal to root on every node");
    }
    if rights.is_empty() {
        return cx.printer.line("Rights:    none; an admin can add this user to the access rules");
    }
    cx.printer.line("")?;
    GRANT_LIST.print(cx.printer, None, false, true, rights.projects.iter().map(grant_row).collect())
}

fn grant_row((pattern, grant): (&String, &ProjectGrant)) -> ListRow {
    let allowed = if grant.role == ProjectRole::Deploy { describe_limits(&grant.limits) } else { String::new() };

    ListRow::new().set("Project", pattern.clone()).set("Role", grant.role.to_string()).set("Allowed", allowed)
}

fn describe_limits(rule: &ProjectRule) -> String {
    if rule.trusted {
        return "everything: trusted, which is equal to root on every node".to_owned();
    }

    let ports: Vec<String> = rule.ports.iter().map(ToString::to_string).collect();
    let gpus = Vec::from_iter((rule.gpus > 0).then(|| rule.gpus.to_string()));
    let queued_gpus = Vec::from_iter((rule.queued_gpus > 0).then(|| rule.queued_gpus.to_string()));
    let lists = [
        ("hosts", &rule.hosts),
        ("ports", &ports),
        ("mounts", &rule.mounts),
        ("capabilities", &rule.capabilities),
        ("external", &rule.external),
        ("gpus", &gpus),
        ("queued_gpus", &queued_gpus),
    ];

    let listed = lists.iter().filter(|(_, items)| !items.is_empty());
    listed.map(|(key, items)| format!("{key} {}", items.join(", "))).collect::<Vec<_>>().join("; ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_in_a_file_of_rules_are_explained() {
        for (text, expected) in [
            ("# nothing\n", "contains no rules"),
            ("admins: [@ops]\n", "in quotes"),
            ("projects:\n  shop: {deploy: [a]}\n  shop: {view: [b]}\n", "duplicate entry"),
            ("projects:\n  shop: {port: [80]}\n", "line 2"),
        ] {
            let error = parse_rules(text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn an_entry_can_build_on_another() {
        let rules = parse_rules("projects:\n  a: &a {deploy: [ci]}\n  b: {<<: *a, gpus: 1}\n").unwrap();

        assert_eq!((&rules.projects["b"].deploy[..], rules.projects["b"].gpus), (&["ci".to_owned()][..], 1));
    }
}
