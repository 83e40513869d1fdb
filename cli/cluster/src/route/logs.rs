//! `hoist route logs`

use std::time::Duration;

use hoist_args::route::RouteLogsArgs;
use hoist_cli_base::{
    CommandResult, Context, Exit,
    client::{Client, ClientError, DaemonRequest, JsonLines},
    escape::{one_line, quoted},
    failure::Failure,
    format::{Template, Value, list::unescape, time},
};
use hoist_proto::spec::{AccessLogLine, LoggedRequest};
use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

use super::explain_older_daemon;

/// How long `--follow` waits for a daemon that restarts. Its proxy keeps serving meanwhile.
const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(cx: &Context, args: &RouteLogsArgs) -> CommandResult {
    let format = RequestFormat::parse(args.format.as_deref())?;
    let since = args.since.as_deref().map(|text| time::parse("since", text)).transpose()?;
    let tail = parse_tail(&args.tail)?.map(|count| count.to_string());

    let start = Timestamp::now();
    let first = log_request(&cx.client, args).query_opt("since", since).query_opt("tail", tail);
    let mut lines = first.lines().await.map_err(explain_older_daemon)?;
    let mut newest = None;
    loop {
        match lines.next().await {
            Ok(Some(AccessLogLine::Request(request))) => {
                newest = newest.max(Some(request.entry.time));
                cx.printer.line(format.render(&request)?)?;
            }
            Ok(Some(AccessLogLine::Warning(warning))) => cx.printer.warn(one_line(&warning)),
            Ok(None) | Err(ClientError::Broken(_) | ClientError::Closed) if args.follow => {
                cx.printer.warn("the connection to the daemon was lost; reconnecting");
                lines = reconnect(cx, args, newest.unwrap_or(start)).await?;
            }
            Ok(None) => return Ok(Exit::OK),
            Err(error) => return Err(error.into()),
        }
    }
}

fn log_request<'a>(client: &'a Client, args: &RouteLogsArgs) -> DaemonRequest<'a> {
    client.get("/hoist/v1/routes/logs").query_opt("host", args.host.as_ref()).flag("follow", args.follow)
}

async fn reconnect(cx: &Context, args: &RouteLogsArgs, after: Timestamp) -> Result<JsonLines, ClientError> {
    // A user may have stopped the daemon on purpose.
    let client = cx.client.without_autostart();
    let since = after.checked_add(SignedDuration::from_nanos(1)).unwrap_or(after).to_string();

    let deadline = Instant::now() + RECONNECT_TIMEOUT;
    loop {
        tokio::time::sleep(RECONNECT_INTERVAL).await;
        let lines = log_request(&client, args).query("since", &since).lines().await;
        if lines.is_ok() || Instant::now() >= deadline {
            return lines;
        }
    }
}

fn parse_tail(text: &str) -> Result<Option<u64>, Failure> {
    if text == "all" {
        return Ok(None);
    }
    text.parse().map(Some).map_err(|_| Failure::usage(format!("invalid --tail {text:?}: expected a number or all")))
}

/// How a request is printed. Its texts come from the internet, so they are escaped for pipes too.
enum RequestFormat {
    Plain,
    Json,
    Template(Template),
}

impl RequestFormat {
    fn parse(format: Option<&str>) -> Result<Self, Failure> {
        match format {
            None | Some("") => Ok(Self::Plain),
            Some("json") => Ok(Self::Json),
            Some(format) if format.split_whitespace().next() == Some("table") => {
                Err(Failure::usage(format!("invalid --format {format:?}: expected json, or a template without table")))
            }
            Some(template) => Ok(Self::Template(Template::parse(&unescape(template))?)),
        }
    }

    fn render(&self, request: &LoggedRequest) -> Result<String, Failure> {
        Ok(match self {
            Self::Plain => plain_line(request),
            // Of the characters that JSON leaves alone, only DEL would get an escape that JSON does not have.
            Self::Json => one_line(&fields(request, str::to_owned).to_json().to_string().replace('\x7f', "\\u007f")),
            Self::Template(template) => template.render(&fields(request, one_line))?,
        })
    }
}

fn plain_line(LoggedRequest { node, entry }: &LoggedRequest) -> String {
    let word = |text: &str| if text.is_empty() { "-".to_owned() } else { one_line(text).replace(' ', "\\x20") };
    let words = [
        format!("{:.3}", entry.time),
        word(node),
        word(&entry.client),
        word(&entry.method),
        word(&format!("{}{}", entry.host, entry.path)),
        entry.status.to_string(),
        format!("{}B", entry.bytes),
        format!("{:.1}ms", entry.micros as f64 / 1e3),
        word(&entry.service),
        quoted(&entry.user_agent),
    ];
    words.join(" ")
}

fn fields(LoggedRequest { node, entry }: &LoggedRequest, escape: fn(&str) -> String) -> Value {
    let text = |text: &str| Value::from(escape(text));
    let number = |number: u64| Value::from(i64::try_from(number).unwrap_or(i64::MAX));
    let fields = [
        ("Time", format!("{:.6}", entry.time).into()),
        ("Node", text(node)),
        ("Client", text(&entry.client)),
        ("Method", text(&entry.method)),
        ("Host", text(&entry.host)),
        ("Path", text(&entry.path)),
        ("Status", number(entry.status.into())),
        ("Bytes", number(entry.bytes)),
        ("Micros", number(entry.micros)),
        ("Service", text(&entry.service)),
        ("Task", text(&entry.task)),
        ("UserAgent", text(&entry.user_agent)),
    ];
    Value::row(fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::AccessEntry;

    use super::*;

    #[test]
    fn no_format_prints_the_control_characters_of_a_client() {
        let text = "/a\x1b[2J\n\t\x7f\u{9b}\u{202e} \"";
        let entry = AccessEntry { path: text.to_owned(), user_agent: text.to_owned(), ..AccessEntry::default() };
        let request = LoggedRequest { node: "m1".into(), entry };
        let render = |format| RequestFormat::parse(format).unwrap().render(&request).unwrap();

        for format in [None, Some("json"), Some("{{.Path}} {{.UserAgent}}"), Some("{{json .}}")] {
            let line = render(format);
            assert!(line.chars().all(|c| c == ' ' || c.is_ascii_graphic()), "{line:?}");
        }
        assert_eq!(serde_json::from_str::<serde_json::Value>(&render(Some("json"))).unwrap()["Path"], text);
    }
}
