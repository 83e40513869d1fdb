//! Parses `--output`, `--load` and `--push`.

use std::path::{Path, PathBuf};

use hoist_build_base::PushMode;
use hoist_cli_base::failure::Failure;
use hoist_docker::dto::{
    build::RequestedOutput,
    build_output::{ImageAttributes, parse_bool_attribute},
};
use hoist_toolbox::suggest::{did_you_mean, nearest};

/// An output: the request to the daemon, and the local path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OutputDestination {
    pub order: RequestedOutput,
    /// The local path; `-` is standard output.
    pub path: Option<PathBuf>,
    /// Whether to unpack the archive to a directory.
    pub unpacked: bool,
}

impl OutputDestination {
    /// Creates an output that is handled by the daemon and has no local path.
    pub fn on_daemon(order: RequestedOutput) -> Self {
        Self { order, path: None, unpacked: false }
    }
}

/// Other flags that affect the outputs.
#[derive(Debug, Clone, Copy, Default)]
pub struct OutputFlags {
    /// `--load`.
    pub load: bool,
    /// `--push`.
    pub push: bool,
    /// Whether `-t` names the image.
    pub named: bool,
    /// Whether the build has a `SOURCE_DATE_EPOCH`.
    pub epoch: bool,
}

/// Reads `--output`, `--load` and `--push`.
///
/// # Errors
/// Returns an error if a value is malformed or not supported.
pub fn destinations(entries: &[String], wanted: OutputFlags) -> Result<Vec<OutputDestination>, Failure> {
    let mut found = Vec::new();
    for entry in entries {
        let wrong = |what: String| Failure::usage(format!("invalid value '{entry}' for '--output': {what}"));
        found.push(destination(entry, wanted.epoch).map_err(wrong)?);
    }
    let images = || found.iter().any(|destination| matches!(destination.order, RequestedOutput::Image(_)));
    if found.is_empty() || ((wanted.load || wanted.push) && !images()) {
        found.push(OutputDestination::on_daemon(RequestedOutput::stored_image(false)));
    }
    if wanted.push {
        for destination in &mut found {
            if let RequestedOutput::Image(how) = &mut destination.order {
                how.push.get_or_insert(PushMode::Tag);
            }
        }
    }
    for destination in &found {
        let Some(how) = destination.order.image().filter(|how| how.push.is_some()) else { continue };
        if how.names.is_empty() && !wanted.named {
            return Err(Failure::usage("cannot push an image without a name").hint("name it with -t"));
        }
        if how.push == Some(PushMode::Digest) && wanted.named {
            return Err(Failure::usage("push-by-digest=true cannot be used with -t")
                .hint("remove -t, and set name=… without a tag"));
        }
    }
    let to_stdout = found.iter().filter(|destination| destination.path.as_deref() == Some(Path::new("-"))).count();
    if to_stdout > 1 {
        return Err(Failure::usage("only one output can go to standard output"));
    }
    Ok(found)
}

/// Splits a line of CSV into its fields. Commas in double quotes do not separate fields.
fn fields(line: &str) -> Vec<String> {
    let (mut fields, mut quoted) = (vec![String::new()], false);
    let mut chars = line.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '"' if quoted && chars.peek() == Some(&'"') => {
                chars.next();
                fields.last_mut().expect("there is always a field").push('"');
            }
            '"' => quoted = !quoted,
            ',' if !quoted => fields.push(String::new()),
            c => fields.last_mut().expect("there is always a field").push(c),
        }
    }
    fields
}

fn destination(entry: &str, epoch: bool) -> Result<OutputDestination, String> {
    if entry == "-" {
        return Ok(OutputDestination { order: RequestedOutput::Tar, path: Some("-".into()), unpacked: false });
    }
    if !entry.contains('=') {
        return Ok(OutputDestination { order: RequestedOutput::Local, path: Some(entry.into()), unpacked: false });
    }
    let (mut kind, mut path, mut tar) = (String::new(), None, true);
    let mut others = Vec::new();
    for field in fields(entry) {
        let (key, value) = field.split_once('=').ok_or_else(|| format!("'{field}' is not KEY=VALUE"))?;
        match key.trim() {
            "type" => kind = value.to_owned(),
            "dest" => path = Some(PathBuf::from(value)),
            "tar" => tar = parse_bool_attribute(key, value).map_err(|error| error.message)?,
            key => others.push((key.to_owned(), value.to_owned())),
        }
    }
    // Without a path, `type=docker` loads the image instead of writing an archive.
    let kept = kind == "docker" && path.is_none();
    let files = ["local", "tar", "cacheonly"].contains(&kind.as_str());
    let mut image = ImageAttributes::default();
    for (key, value) in &others {
        if files || !image.read(key, value).map_err(|error| error.message)? {
            return Err(match key.as_str() {
                "platform-split" => {
                    "platform-split is not supported: each platform always gets its own directory".into()
                }
                "attestation-prefix" => {
                    "attestation-prefix is not supported: attestations are only attached to images".into()
                }
                _ => {
                    let near = if files { Vec::new() } else { nearest(key, ImageAttributes::SUPPORTED_KEYS) };
                    let hint = did_you_mean(&near).map(|hint| format!("; {hint}")).unwrap_or_default();
                    format!("the key {key} is not supported for type={kind}{hint}")
                }
            });
        }
    }
    let image = image.finish(if kept { "image" } else { &kind }, epoch).map_err(|error| error.message)?;
    if !tar
        && (!["docker", "oci"].contains(&kind.as_str()) || path.as_deref().is_none_or(|path| path == Path::new("-")))
    {
        return Err("tar=false requires type=oci or type=docker with dest=DIRECTORY".into());
    }
    let stdout = || Some(PathBuf::from("-"));
    let (order, path) = match kind.as_str() {
        "local" => (RequestedOutput::Local, Some(path.ok_or("type=local requires dest=…")?)),
        "tar" => (RequestedOutput::Tar, path.or_else(stdout)),
        "oci" => (RequestedOutput::Oci(image), path.or_else(stdout)),
        "docker" if kept => (RequestedOutput::Image(image), None),
        "docker" => (RequestedOutput::Docker(image), path),
        "image" | "registry" => (RequestedOutput::Image(image), None),
        "cacheonly" => (RequestedOutput::Cacheonly, None),
        other => {
            let known = "local, tar, oci, docker, image, registry or cacheonly";
            return Err(format!("unknown type '{other}': expected {known}"));
        }
    };
    Ok(OutputDestination { order, path, unpacked: !tar })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn read(entries: &[&str], wanted: OutputFlags) -> Result<Vec<OutputDestination>, String> {
        let entries: Vec<String> = entries.iter().map(|entry| (*entry).to_owned()).collect();
        destinations(&entries, wanted).map_err(|failure| failure.message)
    }

    fn plain(entries: &[&str]) -> Result<Vec<OutputDestination>, String> {
        read(entries, OutputFlags::default())
    }

    #[test]
    fn every_output_type_is_parsed() {
        let local = OutputDestination { order: RequestedOutput::Local, path: Some("out".into()), unpacked: false };
        assert_eq!(plain(&["out"]).unwrap(), [local]);
        assert_eq!(plain(&["-"]).unwrap()[0].order, RequestedOutput::Tar);
        assert_matches!(plain(&["type=oci,dest=a.tar"]).unwrap()[0].order, RequestedOutput::Oci(_));
        assert!(plain(&["type=oci,dest=a,tar=false"]).unwrap()[0].unpacked);
        assert_eq!(plain(&[]).unwrap(), [OutputDestination::on_daemon(RequestedOutput::stored_image(false))]);
        assert_eq!(plain(&["type=docker"]).unwrap(), plain(&[]).unwrap());
        let found = plain(&["type=image,\"name=x/y,z\",push=true,oci-mediatypes=true"]).unwrap();
        let how = found[0].order.image().unwrap();
        assert_eq!((how.oci, how.push, how.names.len()), (true, Some(PushMode::Tag), 2));
        for (entry, message) in [
            ("type=local", "type=local requires dest="),
            ("type=locl,dest=x", "unknown type 'locl'"),
            ("type=registry", "cannot push"),
            ("type=tar,name=x", "the key name is not supported for type=tar"),
            ("type=local,dest=x,platform-split=false", "platform-split is not supported"),
            ("type=image,compresion=zstd", "type=image; did you mean compression?"),
            ("type=image,tar=false", "tar=false requires"),
            ("type=image,compression=zstd", "stored images are not compressed"),
        ] {
            assert!(plain(&[entry]).unwrap_err().contains(message), "{entry}");
        }
        assert!(plain(&["-", "type=oci"]).unwrap_err().contains("only one output"));
    }

    /// Only outputs with `push` enabled are pushed, each under its own name.
    #[test]
    fn push_applies_only_to_its_own_output() {
        let found = plain(&["type=image,name=a", "type=registry,name=b", "type=oci,dest=x"]).unwrap();
        let pushes = |found: &[OutputDestination]| found.iter().map(|one| one.order.pushes()).collect::<Vec<_>>();
        assert_eq!(pushes(&found), [false, true, false]);
        let pushed = OutputFlags { push: true, named: true, ..OutputFlags::default() };
        assert_eq!(pushes(&read(&["type=oci,dest=x"], pushed).unwrap()), [false, true]);
        assert_eq!(pushes(&read(&["type=image,name=a"], pushed).unwrap()), [true]);
        let load = OutputFlags { load: true, ..OutputFlags::default() };
        assert_eq!(read(&["type=local,dest=x"], load).unwrap().len(), 2);
        let digest = ["type=image,name=a,push=true,push-by-digest=true"];
        assert!(plain(&digest).is_ok() && read(&digest, pushed).unwrap_err().contains("cannot be used with -t"));
    }
}
