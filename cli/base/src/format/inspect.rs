//! Formats whole objects as indented JSON, as compact JSON or with a template.

use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};

use super::{ApiObjectKind, Template, list::unescape};
use crate::failure::Failure;

/// The exit code for an invalid template.
const TEMPLATE_ERROR_EXIT_CODE: u8 = 64;

/// An object of the API, and its kind.
pub type InspectedObject = (ApiObjectKind, serde_json::Value);

/// Formats the objects found by `inspect` as a JSON array, or with one line for each object.
pub fn render(format: Option<&str>, objects: Vec<InspectedObject>) -> Result<String, Failure> {
    let plain = || objects.iter().map(|(_, object)| object).collect::<Vec<_>>();
    match format.filter(|format| !format.is_empty()) {
        None => Ok(pretty(&plain()) + "\n"),
        Some("json") => Ok(serde_json::to_string(&plain())? + "\n"),
        Some(format) => {
            let template = Template::parse(&unescape(format))
                .map_err(|error| Failure::from(error).code(TEMPLATE_ERROR_EXIT_CODE))?;
            let mut out = String::new();
            for (kind, object) in objects {
                out.push_str(&template.render_object(kind, object)?);
                out.push('\n');
            }
            Ok(out)
        }
    }
}

/// Formats a single object, for `info` and `version`.
pub fn render_one(format: &str, (kind, object): InspectedObject) -> Result<String, Failure> {
    if format == "json" {
        return Ok(serde_json::to_string(&object)? + "\n");
    }
    Ok(Template::parse(&unescape(format))?.render_object(kind, object)? + "\n")
}

/// Formats JSON like Docker, with an indentation of four spaces.
fn pretty(value: &impl Serialize) -> String {
    let mut out = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut out, PrettyFormatter::with_indent(b"    "));
    // This cannot fail for values that were parsed from JSON.
    let _ = value.serialize(&mut serializer);
    String::from_utf8(out).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_render_as_json_or_through_a_template() {
        let objects = || vec![(ApiObjectKind::Network, serde_json::json!({"Id": "1", "Labels": {}}))];
        assert_eq!(
            render(None, objects()).unwrap(),
            "[\n    {\n        \"Id\": \"1\",\n        \"Labels\": {}\n    }\n]\n"
        );
        assert_eq!(render(Some("json"), objects()).unwrap(), "[{\"Id\":\"1\",\"Labels\":{}}]\n");
        assert_eq!(render(Some("{{.ID}}{{.Options}}"), objects()).unwrap(), "1map[]\n");
    }
}
