//! Translates the attributes of the Dockerfile frontend and of BuildKit's exporters into build options.
//!
//! Unsupported attributes are rejected by name, because ignoring them could change the result.

use std::collections::{BTreeMap, HashMap};

use hoist_build::{Attestations, CacheLocation, ProvenanceOptions, dockerfile::is_dockerfile};
use hoist_proto::{spec::Resources, unit};
use hoist_toolbox::json;
use serde::Deserialize;

use super::{graph, proto::control::Definition};
use crate::dto::{
    build::{BuildRequestBody, ContextRef, RequestedOutput},
    build_output::{ImageAttributes, parse_bool_attribute},
};

/// The default name of the directory that the build copies from.
const DEFAULT_CONTEXT_NAME: &str = "context";
/// The default name of the Dockerfile's directory.
const DEFAULT_DOCKERFILE_DIR: &str = "dockerfile";

/// The locations of a build's files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BuildFileSources {
    /// Directories, by the client's names for them.
    pub context: String,
    pub dockerfile: String,
    pub filename: String,
    /// A URL to fetch the context from instead.
    pub remote: Option<String>,
    /// Named contexts in directories of the client.
    pub named: Vec<(String, String)>,
    /// Named contexts to fetch, with their URLs.
    pub fetched: Vec<(String, String)>,
    /// Ids of the sessions that provide a directory, if it is not the build's own: parallel builds share one.
    pub sessions: BTreeMap<String, String>,
}

impl Default for BuildFileSources {
    fn default() -> Self {
        Self {
            context: DEFAULT_CONTEXT_NAME.to_owned(),
            dockerfile: DEFAULT_DOCKERFILE_DIR.to_owned(),
            filename: "Dockerfile".to_owned(),
            remote: None,
            named: Vec::new(),
            fetched: Vec::new(),
            sessions: BTreeMap::new(),
        }
    }
}

/// A build as the client has requested it, still without the files that come over its session.
#[derive(Debug, Clone, Default)]
pub struct RequestedBuild {
    pub order: BuildRequestBody,
    pub files: BuildFileSources,
    /// The client's exporter index for each output.
    pub numbers: Vec<usize>,
}

fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

/// The results of other builds that contexts refer to.
pub type FrontendInputs = HashMap<String, Definition>;

/// Parses the attributes of the frontend `dockerfile.v0`.
///
/// # Errors
/// Returns an error that names the malformed or unsupported attribute.
pub fn parse_frontend_attributes(
    attributes: impl IntoIterator<Item = (String, String)>,
    inputs: &FrontendInputs,
) -> Result<RequestedBuild, String> {
    let mut wish = RequestedBuild::default();
    for (key, value) in attributes {
        attribute(&mut wish, &key, value, inputs)?;
    }
    if let Some(epoch) = wish.order.args.get("SOURCE_DATE_EPOCH").filter(|text| !text.is_empty()) {
        let number = epoch.parse().map_err(|_| format!("SOURCE_DATE_EPOCH={epoch}: expected seconds since 1970"))?;
        wish.order.source_date_epoch = Some(number);
    }
    Ok(wish)
}

/// A cache to read, in the JSON format of clients.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CacheImport {
    r#type: String,
    #[serde(default)]
    attrs: Option<BTreeMap<String, String>>,
}

fn attribute(wish: &mut RequestedBuild, key: &str, value: String, inputs: &FrontendInputs) -> Result<(), String> {
    let (order, files) = (&mut wish.order, &mut wish.files);
    if let Some((kind, name)) = key.split_once(':') {
        match kind {
            "build-arg" => drop(order.args.insert(name.to_owned(), value)),
            "label" => drop(order.labels.insert(name.to_owned(), value)),
            "annotation" => drop(order.annotations.insert(name.to_owned(), value)),
            "attest" => attestation(&mut order.attestations, name, &value)?,
            "context" => match value.split_once(':') {
                Some(("docker-image", image)) => {
                    let image = image.trim_start_matches("//").to_owned();
                    order.contexts.insert(name.to_owned(), ContextRef::Image(image));
                }
                Some(("local", dir)) => files.named.push((name.to_owned(), dir.to_owned())),
                Some(("input", input)) => {
                    // Clients append the platform if the other build was for several.
                    let name = name.split("::").next().unwrap_or(name);
                    let image = inputs.get(input).and_then(graph::image).ok_or_else(|| {
                        format!("the context {name} is a client-provided LLB graph, which is not supported")
                    })?;
                    order.contexts.insert(name.to_owned(), ContextRef::Image(image));
                }
                Some(("http" | "https" | "git" | "ssh", _)) => files.fetched.push((name.to_owned(), value)),
                _ if value.starts_with("git@") => files.fetched.push((name.to_owned(), value)),
                _ => {
                    return Err(format!(
                        "the context {name}={value} is not supported: expected a directory, docker-image://, a git repository or an archive"
                    ));
                }
            },
            "local-sessionid" => drop(files.sessions.insert(name.to_owned(), value)),
            // The origin of the source is not used here. Another build's image comes with its configuration.
            "vcs" | "input-metadata" => {}
            _ => return Err(format!("the frontend attribute {key:?} is not supported")),
        }
        return Ok(());
    }
    match key {
        "filename" if value.is_empty() => {}
        "filename" => files.filename = value,
        "contextkey" => files.context = value,
        "dockerfilekey" => files.dockerfile = value,
        "context" => match value.strip_prefix("local:") {
            Some(dir) => files.context = dir.to_owned(),
            None if value.starts_with("input:") => {
                return Err("an LLB graph is not supported as a context".into());
            }
            None => files.remote = Some(value),
        },
        "target" => order.target = Some(value),
        "platform" => order.platforms = list(&value).map(str::to_owned).collect(),
        "no-cache" if value.is_empty() => order.no_cache = true,
        "no-cache" => order.no_cache_filter = list(&value).map(str::to_owned).collect(),
        "image-resolve-mode" => {
            order.pull = match value.as_str() {
                "pull" => true,
                "" | "default" | "local" => false,
                other => {
                    return Err(format!(
                        "image-resolve-mode={other} is not supported: expected default, local or pull"
                    ));
                }
            }
        }
        "force-network-mode" => order.network = value,
        "add-hosts" => {
            for entry in list(&value) {
                let (name, address) = entry
                    .split_once('=')
                    .ok_or_else(|| format!("invalid extra host {entry:?}: expected name=address"))?;
                order.extra_hosts.push((name.to_owned(), address.trim_matches(['[', ']']).to_owned()));
            }
        }
        "shm-size" => {
            let bytes = unit::parse_bytes(&value).map_err(|error| format!("shm-size={value}: {error}"))?;
            order.shm_size = Some(bytes).filter(|bytes| *bytes > 0);
        }
        "ulimit" => {
            for entry in list(&value) {
                order.ulimits.push(entry.parse().map_err(|error| format!("invalid limit {entry:?}: {error}"))?);
            }
        }
        "cgroup-parent" => order.cgroup_parent = Some(value),
        "memory" | "memswap" | "cpushares" | "cpuperiod" | "cpuquota" | "cpusetcpus" | "cpusetmems" => {
            limit(&mut order.resources, key, value)?;
        }
        "hostname" => default_argument(order, "BUILDKIT_SANDBOX_HOSTNAME", value),
        "cache-imports" => {
            let imports: Option<Vec<CacheImport>> =
                json::from_str(&value).map_err(|error| format!("invalid cache-imports: {error}"))?;
            let imports = imports.into_iter().flatten().map(|one| (one.r#type, one.attrs.unwrap_or_default()));
            add_caches(&mut order.cache_from, imports);
        }
        "cache-from" => {
            let of = |image: &str| ("registry".to_owned(), BTreeMap::from([("ref".to_owned(), image.to_owned())]));
            add_caches(&mut order.cache_from, list(&value).map(of));
        }
        // The frontend's image, if the client requests one.
        "source" if is_dockerfile(&value) => {}
        "source" => {
            return Err(format!(
                "the frontend {value:?} is not supported: expected docker/dockerfile, whose syntax is built in"
            ));
        }
        "source-date-epoch" => default_argument(order, "SOURCE_DATE_EPOCH", value),
        // Information about the client. `cmdline` is the line of `# syntax=`, which was checked above.
        "frontend.caps" | "cmdline" | "localhost" => {}
        // Puts even a single platform's image into an index.
        "multi-platform" if parse_bool_attribute(key, &value).map_err(|error| error.message)? => {
            order.args.insert("BUILDKIT_MULTI_PLATFORM".to_owned(), "1".to_owned());
        }
        "multi-platform" => {}
        "requestid" => {
            let question = value.strip_prefix("frontend.").and_then(|name| name.parse().ok());
            order.call = Some(question.ok_or_else(|| format!("unsupported request {value}"))?);
        }
        _ => return Err(format!("the frontend attribute {key:?} is not supported")),
    }
    Ok(())
}

/// Sets the build argument that an attribute stands for. A given argument wins, in whichever order the two arrive.
fn default_argument(order: &mut BuildRequestBody, name: &str, value: String) {
    order.args.entry(name.to_owned()).or_insert(value);
}

/// Sets a limit of `RUN` steps; 0 or an empty value means no limit.
fn limit(resources: &mut Resources, key: &str, value: String) -> Result<(), String> {
    fn number<T: std::str::FromStr + Default + PartialEq>(key: &str, text: &str) -> Result<Option<T>, String> {
        let number = if text.is_empty() { Ok(T::default()) } else { text.parse() };
        let number = number.map_err(|_| format!("invalid value {text:?} for {key}: expected a number"))?;
        Ok(Some(number).filter(|number| *number != T::default()))
    }
    match key {
        "memory" => resources.memory = number(key, &value)?,
        "memswap" => resources.memory_swap = number(key, &value)?,
        "cpushares" => resources.cpu_shares = number(key, &value)?,
        "cpuperiod" => resources.cpu_period = number(key, &value)?,
        "cpuquota" => resources.cpu_quota = number(key, &value)?,
        "cpusetcpus" => resources.cpuset_cpus = Some(value).filter(|value| !value.is_empty()),
        _ => resources.cpuset_mems = Some(value).filter(|value| !value.is_empty()),
    }
    Ok(())
}

fn attestation(found: &mut Attestations, kind: &str, text: &str) -> Result<(), String> {
    let (mut on, mut how) = (true, ProvenanceOptions::default());
    for part in list(text) {
        let (key, value) = part.split_once('=').unwrap_or((part, ""));
        match (kind, key) {
            (_, "true") => {}
            // Some clients repeat the type.
            (_, "type") if value == kind => {}
            (_, "false") => on = false,
            (_, "disabled") => on = !parse_bool_attribute(key, value).map_err(|error| error.message)?,
            // The client wants the provenance only inline in the image, but Hoist stores it as a separate descriptor.
            ("provenance", "inline-only") => on &= !parse_bool_attribute(key, value).map_err(|error| error.message)?,
            ("provenance", "mode") if value == "min" || value == "max" => how.max = value == "max",
            ("provenance", "version") if value == "v1" || value == "v0.2" => how.v02 = value == "v0.2",
            ("provenance", "builder-id") => how.builder_id = value.to_owned(),
            ("sbom", "generator") => {
                return Err(format!(
                    "attest:{kind}={text}: generator images are not supported; Hoist lists the packages itself"
                ));
            }
            _ => return Err(format!("attest:{kind}={text}: {part} is not supported")),
        }
    }
    match kind {
        "provenance" => found.provenance = on.then_some(how),
        "sbom" => found.sbom = on,
        _ => return Err(format!("attest:{kind} is not supported: expected provenance or sbom")),
    }
    Ok(())
}

/// Adds the outputs, each with the client's number for its exporter.
///
/// # Errors
/// Returns an error that names the malformed or unsupported attribute.
pub fn outputs(
    wish: &mut RequestedBuild,
    exporters: impl IntoIterator<Item = (String, BTreeMap<String, String>)>,
) -> Result<(), String> {
    let epoch = wish.order.source_date_epoch.is_some();
    for (number, (kind, attributes)) in exporters.into_iter().enumerate() {
        let several = wish.order.platforms.len() > 1;
        let mut image = ImageAttributes::default();
        for (key, value) in &attributes {
            let known = match key.as_str() {
                "load" | "dest" => true,
                "tar" => parse_bool_attribute(key, value).map_err(|error| error.message)?,
                // With several platforms, each gets its own directory; a single platform does not.
                "platform-split" => parse_bool_attribute(key, value).map_err(|error| error.message)? == several,
                "attestation-prefix" => value.is_empty(),
                _ => image.read(key, value).map_err(|why| format!("the output {kind:?}: {why}"))?,
            };
            if !known {
                return Err(format!("{key}={value} of the output {kind:?} is not supported"));
            }
        }
        let image = image.finish(&kind, epoch).map_err(|why| format!("the output {kind:?}: {why}"))?;
        let output = match kind.as_str() {
            "image" | "moby" | "registry" => RequestedOutput::Image(image),
            "docker" => RequestedOutput::Docker(image),
            "oci" => RequestedOutput::Oci(image),
            "local" => RequestedOutput::Local,
            "tar" => RequestedOutput::Tar,
            "cacheonly" | "" => RequestedOutput::Cacheonly,
            other => {
                return Err(format!(
                    "the output {other:?} is not supported: expected image, docker, oci, local or tar"
                ));
            }
        };
        wish.order.outputs.push(output);
        wish.numbers.push(number);
    }
    if wish.order.outputs.is_empty() {
        wish.order.outputs.push(RequestedOutput::Cacheonly);
        wish.numbers.push(0);
    }
    let nameless = |output: &RequestedOutput| output.pushes() && output.image().is_some_and(|how| how.names.is_empty());
    match wish.order.outputs.iter().any(nameless) {
        true => Err("an image without a name cannot be pushed".into()),
        false => Ok(()),
    }
}

/// Adds caches to read or to write. Clients may name one in several places of a request, so duplicates are skipped.
pub fn add_caches(
    known: &mut Vec<CacheLocation>,
    entries: impl IntoIterator<Item = (String, BTreeMap<String, String>)>,
) {
    for (kind, options) in entries {
        let location = CacheLocation { kind, options };
        if !known.contains(&location) {
            known.push(location);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn read(attributes: &[(&str, &str)]) -> Result<RequestedBuild, String> {
        parse_frontend_attributes(pairs(attributes), &FrontendInputs::new())
    }

    #[test]
    fn frontend_attributes_become_build_options() {
        let wish = read(&[
            ("filename", "a.Dockerfile"),
            ("contextkey", "context:1"),
            ("build-arg:A", "b=c"),
            ("build-arg:SOURCE_DATE_EPOCH", "7"),
            ("label:l", "v"),
            ("platform", "linux/amd64,linux/arm64"),
            ("no-cache", ""),
            ("image-resolve-mode", "pull"),
            ("force-network-mode", "none"),
            ("add-hosts", "a=1.2.3.4,b=[::1]"),
            ("shm-size", "64m"),
            ("ulimit", "nofile=10:20"),
            ("context:base", "docker-image://busybox"),
            ("context:dir", "local:dir"),
            ("attest:provenance", "mode=min,inline-only=true"),
            ("frontend.caps", "x"),
            ("local-sessionid:context:1", "s1"),
            ("cache-from", "a,b"),
            ("cache-imports", r#"[{"Type":"registry","Attrs":{"ref":"b"}},{"Type":"inline","Attrs":null}]"#),
            ("source", "mirror:5000/docker/dockerfile:1"),
            ("memory", "1024"),
            ("cpuquota", "0"),
        ])
        .unwrap();
        let (order, files) = (wish.order, wish.files);
        assert_eq!(files.sessions["context:1"], "s1");
        let caches = order.cache_from.iter().map(|cache| (cache.kind.as_str(), cache.options.get("ref")));
        let names = ["a", "b"].map(str::to_owned);
        let named = [("registry", Some(&names[0])), ("registry", Some(&names[1])), ("inline", None)];
        assert_eq!(caches.collect::<Vec<_>>(), named);
        assert_eq!((order.resources.memory, order.resources.cpu_quota), (Some(1024), None));
        assert_eq!((files.filename.as_str(), files.context.as_str()), ("a.Dockerfile", "context:1"));
        assert_eq!(files.named, [("dir".to_owned(), "dir".to_owned())]);
        assert_eq!((order.args["A"].as_str(), order.source_date_epoch), ("b=c", Some(7)));
        assert!(order.no_cache && order.pull && order.attestations.provenance.is_none());
        assert_eq!(order.extra_hosts[1], ("b".to_owned(), "::1".to_owned()));
        assert_eq!((order.shm_size, order.ulimits[0].hard, order.platforms.len()), (Some(64 << 20), 20, 2));
        for (key, value, words) in [
            ("requestid", "frontend.dump", "unsupported request frontend.dump"),
            ("context:x", "oci-layout://y", "the context x="),
            ("squash", "1", "\"squash\""),
            ("build-arg:SOURCE_DATE_EPOCH", "x", "seconds since 1970"),
            ("source", "x/mocker", "the frontend \"x/mocker\" is not supported"),
            ("context:x", "input:y", "a client-provided LLB graph"),
            ("cache-imports", "{", "invalid cache-imports"),
            ("memory", "1g", "invalid value \"1g\" for memory"),
            ("attest:sbom", "type=sbom,generator=x/y", "generator images are not supported"),
            ("attest:sbom", "type=provenance", "type=provenance is not supported"),
        ] {
            assert!(read(&[(key, value)]).unwrap_err().contains(words), "{key}");
        }
    }

    /// Uses the attributes that `docker buildx bake` and Compose send.
    #[test]
    fn attestation_and_build_input_attributes_are_parsed() {
        let attestations = |attributes: &[(&str, &str)]| read(attributes).unwrap().order.attestations;
        let found = attestations(&[("attest:provenance", "type=provenance,mode=max"), ("attest:sbom", "type=sbom")]);
        assert!(found.sbom && found.provenance.is_some_and(|how| how.max));
        assert_eq!(attestations(&[("attest:provenance", "type=provenance,disabled=true")]), Attestations::default());
        let inputs = HashMap::from([("0-a".to_owned(), graph::from_image("sha256:12"))]);
        let linked = [("context:base::linux/amd64", "input:0-a"), ("input-metadata:0-a", "{}")];
        let contexts = parse_frontend_attributes(pairs(&linked), &inputs).unwrap().order.contexts;
        assert_matches!(&contexts["base"], ContextRef::Image(image) if image == "sha256:12");
    }

    #[test]
    fn exporters_become_outputs() {
        let exporter = |kind: &str, attributes: &[(&str, &str)]| {
            let mut wish = RequestedBuild::default();
            let attributes = pairs(attributes).into_iter().collect();
            outputs(&mut wish, [(kind.to_owned(), attributes)]).map(|()| wish.order)
        };
        let order = exporter("moby", &[("name", "a,b,a")]).unwrap();
        assert_eq!((order.names().map(String::as_str).collect::<Vec<_>>(), order.outputs.len()), (vec!["a", "b"], 1));
        assert_eq!(exporter("local", &[]).unwrap().outputs, [RequestedOutput::Local]);
        for (kind, attributes, words) in [
            ("image", [("push", "true")].as_slice(), "without a name"),
            ("image", &[("compression", "zstd")], "stored images are not compressed"),
            ("oci", &[("tar", "false")], "tar=false"),
            ("local", &[("push", "1")], "cannot be pushed"),
            ("gcs", &[], "\"gcs\" is not supported"),
        ] {
            assert!(exporter(kind, attributes).unwrap_err().contains(words), "{kind} {attributes:?}");
        }
    }

    #[test]
    fn build_argument_wins_over_its_attribute() {
        for (attribute, name) in [("hostname", "BUILDKIT_SANDBOX_HOSTNAME"), ("source-date-epoch", "SOURCE_DATE_EPOCH")]
        {
            let mut given = [(attribute.to_owned(), "1".to_owned()), (format!("build-arg:{name}"), "2".to_owned())];
            for _ in 0..2 {
                let build = parse_frontend_attributes(given.clone(), &FrontendInputs::new()).unwrap();
                assert_eq!(build.order.args[name], "2");
                given.reverse();
            }
        }
    }
}
