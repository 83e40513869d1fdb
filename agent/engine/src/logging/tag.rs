//! Tags of log lines: text that contains fields such as `{{.Field}}`.

use crate::record::ContainerRecord;
use crate::{EngineError, Result};

/// The tag of containers that do not set one.
const DEFAULT_LOG_TAG: &str = "{{.ID}}";
const LOG_TAG_FIELDS: [&str; 10] =
    ["ID", "FullID", "Name", "ImageID", "ImageFullID", "ImageName", "Command", "FullCommand", "Hostname", "DaemonName"];

/// Checks whether a tag is valid.
pub(super) fn check(tag: &str) -> Result<()> {
    fill(tag, |_| String::new()).map(drop)
}

/// Returns the tag of a container.
pub(super) fn expand(tag: &str, record: &ContainerRecord) -> Result<String> {
    let command: Vec<&str> =
        record.effective.entrypoint.iter().chain(&record.effective.command).map(String::as_str).collect();
    let image = record.image_id.trim_start_matches("sha256:");
    fill(if tag.is_empty() { DEFAULT_LOG_TAG } else { tag }, |field| match field {
        "ID" => record.id.short().to_owned(),
        "FullID" => record.id.to_string(),
        "Name" => record.name.clone(),
        "ImageID" => image.chars().take(12).collect(),
        "ImageFullID" => record.image_id.clone(),
        "ImageName" => record.spec.image.clone(),
        "Command" => command.first().copied().unwrap_or_default().to_owned(),
        "FullCommand" => command.join(" "),
        "Hostname" => hoist_toolbox::host_name(),
        _ => "hoist".to_owned(),
    })
}

fn fill(tag: &str, value: impl Fn(&str) -> String) -> Result<String> {
    let refuse = |what: &str| {
        EngineError::InvalidParameter(format!(
            "invalid log tag {tag:?}: {what} is not one of the fields {}",
            LOG_TAG_FIELDS.map(|field| format!(".{field}")).join(", ")
        ))
    };
    let mut out = String::new();
    let mut rest = tag;
    while let Some((before, after)) = rest.split_once("{{") {
        let (inside, after) = after.split_once("}}").ok_or_else(|| refuse("an unclosed action"))?;
        out.push_str(before);
        let name = inside.trim_matches(|c: char| c == '-' || c.is_whitespace());
        let field =
            name.strip_prefix('.').filter(|field| LOG_TAG_FIELDS.contains(field)).ok_or_else(|| refuse(name))?;
        out.push_str(&value(field));
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_template_fields_are_expanded() {
        let value = |field: &str| field.to_lowercase();
        assert_eq!(fill("{{.Name}}/{{ .ID }}!", value).unwrap(), "name/id!");
        assert_eq!(fill("plain", value).unwrap(), "plain");
        for bad in ["{{.Name", "{{.Nope}}", "{{printf 1}}"] {
            assert!(fill(bad, value).is_err(), "{bad}");
        }
    }
}
