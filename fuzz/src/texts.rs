//! Texts and JSON documents.

use hoist_compose::model::Project;
use hoist_compose::{LoadOptions, dotenv, load_str};
use hoist_image::Reference;
use hoist_template::{FieldMatching, RenderLimits, Template, api};

/// Fuzzes a compose file, and the same bytes as an env file. A project that loads must print, and the output must load
/// as the same project.
pub fn compose(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let _ = dotenv::parse(&text, &|name| (name == "SET").then(|| "value".to_owned()));
    let _ = dotenv::parse_raw(&text);
    let Ok(project) = load(&text) else { return };
    let _ = project.dependency_order();
    let printed = project.to_yaml();
    let again = load(&printed).map(|again| again.to_yaml());
    assert_eq!(again.as_ref(), Ok(&printed), "the printed project does not round-trip");
    let json = serde_json::to_string(&project).expect("a project is JSON");
    let back: Project = serde_json::from_str(&json).expect("a project's JSON is a project");
    assert_eq!(back.to_yaml(), printed, "the JSON round trip lost data");
}

fn load(text: &str) -> Result<Project, String> {
    let mut options = LoadOptions::new("/project");
    options.env.insert("SET".into(), "value".into());
    load_str(text, &options).map(|loaded| loaded.project).map_err(|error| error.to_string())
}

/// Fuzzes an image reference as a user types it. Its printed form must parse to the same reference.
pub fn reference(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let Ok(reference) = Reference::parse(&text) else { return };
    for printed in [reference.to_string(), reference.familiar()] {
        let again = Reference::parse(&printed);
        assert_eq!(again.as_ref().map_err(ToString::to_string), Ok(&reference), "{printed:?} from {text:?}");
    }
}

/// A registry's manifest or index.
pub fn manifest(data: &[u8]) {
    hoist_image::fuzz::manifest(data);
}

/// Fuzzes the other responses of a registry or its token server.
pub fn registry(data: &[u8]) {
    hoist_image::fuzz::answer(data);
}

/// An image's configuration.
pub fn image_config(data: &[u8]) {
    hoist_image::fuzz::config(data);
}

/// An OCI runtime configuration.
pub fn oci_config(data: &[u8]) {
    let _ = hoist_runtime::check_config(data);
}

/// Fuzzes a `--format` template on a container. Rendering must terminate for any template.
pub fn template(data: &[u8]) {
    let Ok(template) = Template::parse(&String::from_utf8_lossy(data)) else { return };
    let container = serde_json::json!({
        "Id": "0123456789ab", "Name": "/web", "State": {"Status": "running", "Pid": 4711},
        "Config": {"Cmd": ["sh", "-c", "true"], "Labels": {"team": "red"}},
        "NetworkSettings": {"Ports": {"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "8080"}], "90/udp": null}}
    });
    let limits = RenderLimits { steps: 2_000, length: 20_000, depth: 100 };
    for value in [api::value(api::ApiObjectKind::Container, container.clone()), container.into()] {
        for names in [FieldMatching::Exact, FieldMatching::Any] {
            let _ = template.render_within(&value, names, limits);
        }
    }
}
