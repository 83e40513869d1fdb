//! `hoist version`

use serde_json::{Value, json};

use hoist_docker::{ApiVersion, DOCKER_VERSION};
use hoist_oci::Platform;
use hoist_proto::source::SourceCommit;

use crate::{
    CommandResult, Context, Edition, Exit,
    args::system::VersionArgs,
    format::{ApiObjectKind, inspect},
};

/// Shows the versions of the client and the daemon. An unreachable daemon is reported at the end.
pub async fn run(cx: &Context, args: VersionArgs) -> CommandResult {
    let (server, failure) = match cx.client.get("/version").read::<Value>().await {
        Ok(server) => (server, None),
        Err(err) => (Value::Null, Some(err)),
    };
    let client = client(cx);
    if let Some(format) = args.format.as_deref().filter(|format| !format.is_empty()) {
        let mut both = json!({ "Client": client });
        if failure.is_none() {
            both["Server"] = server;
            // The response omits this field if it is false.
            both["Server"]["Experimental"] = Value::Bool(both["Server"]["Experimental"].as_bool().unwrap_or(false));
        }
        match (inspect::render_one(format, (ApiObjectKind::Version, both)), failure) {
            (Ok(text), failure) => {
                cx.printer.text(text)?;
                return failure.map_or(Ok(Exit::OK), |err| Err(err.into()));
            }
            // The template may be valid and fail only because the daemon is unreachable.
            (Err(_), Some(err)) => return Err(err.into()),
            (Err(mistake), None) => return Err(mistake),
        }
    } else {
        let mut out = format!(
            "Client: Hoist\n Version:       {DOCKER_VERSION}\n OS/Arch:       {}/{}\n",
            text(&client["Os"]),
            text(&client["Arch"])
        );
        out.push_str(&source_lines(&client));
        if matches!(cx.edition, Edition::Client) {
            out.push_str(" Edition:       client only\n");
        }

        if failure.is_none() {
            out.push_str("\nServer: Hoist\n");
            for (label, key) in
                [("Version", "Version"), ("API version", "ApiVersion"), ("OS/Arch", ""), ("Kernel", "KernelVersion")]
            {
                let value = match key {
                    "" => format!("{}/{}", text(&server["Os"]), text(&server["Arch"])),
                    "ApiVersion" => {
                        format!("{} (minimum version {})", text(&server[key]), text(&server["MinAPIVersion"]))
                    }
                    key => text(&server[key]),
                };
                out.push_str(&format!(" {:<14} {value}\n", format!("{label}:")));
            }
            out.push_str(&source_lines(&server));

            for component in server["Components"].as_array().into_iter().flatten().skip(1) {
                out.push_str(&format!(
                    " {}:\n  Version:      {}\n",
                    text(&component["Name"]),
                    text(&component["Version"])
                ));
            }
        }
        cx.printer.text(out)?;
    }
    match failure {
        Some(err) => Err(err.into()),
        None => Ok(Exit::OK),
    }
}

/// Returns the client's version for `version` and `info`.
pub fn client(cx: &Context) -> Value {
    let newest = ApiVersion::NEWEST.to_string();
    let commit = SourceCommit::current();
    let platform = Platform::new(std::env::consts::OS, std::env::consts::ARCH);

    json!({
        "Version": DOCKER_VERSION,
        "ApiVersion": newest,
        "DefaultAPIVersion": newest,
        "GitCommit": commit.id,
        "GoVersion": "",
        "Os": platform.os,
        "Arch": platform.architecture,
        "BuildTime": commit.time,
        "Context": cx.name,
    })
}

/// Returns the lines with the commit and the date of a client's or a daemon's version.
fn source_lines(version: &Value) -> String {
    let field = |key: &str| version[key].as_str().filter(|text| !text.is_empty()).unwrap_or("unknown");
    format!(" Git commit:    {}\n Commit date:   {}\n", field("GitCommit"), field("BuildTime"))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
