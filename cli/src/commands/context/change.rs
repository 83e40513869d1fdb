//! Creates, updates, exports, imports, removes and selects contexts.

use std::io::{Read, Write};

use crate::{
    args::context::{
        ContextCreateArgs, ContextExportArgs, ContextImportArgs, ContextRmArgs, ContextUpdateArgs, ContextUseArgs,
    },
    client::DaemonHost,
    contexts::{self, ContextEndpoint, ContextMeta, ContextStore, DEFAULT_CONTEXT, DaemonSelection},
    failure::Failure,
    printer::Printer,
};

/// The names and contents of certificates for the store.
type CertificateFiles = Vec<(&'static str, Vec<u8>)>;

/// Parses `host=…,ca=…,cert=…,key=…`.
fn endpoint(text: &str) -> Result<(ContextEndpoint, Option<CertificateFiles>), Failure> {
    let mut endpoint = ContextEndpoint::default();
    let mut files = CertificateFiles::new();
    for part in text.split(',') {
        let (key, value) = part
            .split_once('=')
            .ok_or_else(|| Failure::usage(format!("invalid value {part:?} for --docker: expected KEY=VALUE")))?;
        let name = match key {
            "host" => {
                DaemonHost::parse(value)?;
                value.clone_into(&mut endpoint.host);
                continue;
            }
            "ca" => "ca.pem",
            "cert" => "cert.pem",
            "key" => "key.pem",
            "skip-tls-verify" => {
                endpoint.skip_tls_verify = hoist_toolbox::parse_bool(value).ok_or_else(|| {
                    Failure::usage(format!("invalid skip-tls-verify {value:?} in --docker: expected true or false"))
                })?;
                continue;
            }
            _ => {
                return Err(Failure::usage(format!(
                    "unknown key {key:?} in --docker: expected host, ca, cert, key or skip-tls-verify"
                )));
            }
        };
        files.push((name, fs_err::read(value)?));
    }
    if endpoint.host.is_empty() {
        return Err(Failure::usage("--docker requires host=URL"));
    }
    let has = |name: &str| files.iter().any(|(file, _)| *file == name);
    if !files.is_empty() && !(has("cert.pem") && has("key.pem") && (has("ca.pem") || endpoint.skip_tls_verify)) {
        return Err(Failure::usage("TLS requires ca, cert and key"));
    }
    Ok((endpoint, Some(files)))
}

pub fn create(args: ContextCreateArgs, store: &ContextStore, printer: Printer) -> Result<(), Failure> {
    contexts::check_name(&args.name)?;
    if store.has(&args.name) {
        return Err(Failure::new(format!("context {:?} already exists", args.name)));
    }
    let mut meta = match args.from.as_deref().filter(|from| *from != DEFAULT_CONTEXT) {
        Some(from) => {
            store.import(&args.name, &store.export(from)?)?;
            store.get(&args.name)?
        }
        None => ContextMeta { name: args.name.clone(), ..ContextMeta::default() },
    };
    let mut files = None;
    if let Some(text) = &args.docker {
        let (endpoint, certificates) = endpoint(text)?;
        meta.endpoints.insert("docker".to_owned(), endpoint);
        files = certificates;
    } else if meta.docker().host.is_empty() {
        let host = contexts::env("HOIST_HOST").or_else(|| contexts::env("DOCKER_HOST")).ok_or_else(|| {
            Failure::usage("--docker host=URL is required, as neither HOIST_HOST nor DOCKER_HOST is set")
        })?;
        meta.endpoints.insert("docker".to_owned(), ContextEndpoint { host, skip_tls_verify: false });
    }
    if let Some(text) = args.description {
        meta.metadata.description = text;
    }
    store.put(&meta, files.as_deref())?;
    printer.line(&args.name)?;
    printer.say(format!("Successfully created context {:?}", args.name));
    Ok(())
}

pub fn update(args: ContextUpdateArgs, store: &ContextStore, printer: Printer) -> Result<(), Failure> {
    contexts::check_name(&args.name)?;
    let mut meta = store.get(&args.name)?;
    let mut files = None;
    if let Some(text) = &args.docker {
        let (endpoint, certificates) = endpoint(text)?;
        meta.endpoints.insert("docker".to_owned(), endpoint);
        files = certificates;
    }
    if let Some(text) = args.description {
        meta.metadata.description = text;
    }
    store.put(&meta, files.as_deref())?;
    printer.line(&args.name)?;
    printer.say(format!("Successfully updated context {:?}", args.name));
    Ok(())
}

pub fn export(args: ContextExportArgs, store: &ContextStore, printer: Printer) -> Result<(), Failure> {
    let archive = store.export(&args.name)?;
    let file = args.file.unwrap_or_else(|| format!("{}.dockercontext", args.name));
    if file == "-" {
        std::io::stdout().write_all(&archive)?;
        return Ok(());
    }
    // Keep the file private, because it may contain a key, and never overwrite an existing one.
    let mut options = fs_err::OpenOptions::new();
    fs_err::os::unix::fs::OpenOptionsExt::mode(options.write(true).create_new(true), 0o600);
    options.open(&file)?.write_all(&archive)?;
    printer.say(format!("Exported the context to {file:?}"));
    Ok(())
}

pub fn import(args: ContextImportArgs, store: &ContextStore, printer: Printer) -> Result<(), Failure> {
    contexts::check_name(&args.name)?;
    if store.has(&args.name) {
        return Err(Failure::new(format!("context {:?} already exists", args.name)));
    }
    let archive = if args.file == "-" {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes)?;
        bytes
    } else {
        fs_err::read(&args.file)?
    };
    store.import(&args.name, &archive)?;
    printer.line(&args.name)?;
    printer.say(format!("Successfully imported context {:?}", args.name));
    Ok(())
}

pub fn remove(
    args: ContextRmArgs,
    choice: &DaemonSelection,
    store: &ContextStore,
    printer: Printer,
) -> Result<(), Failure> {
    let current = contexts::current(choice, store)?;
    for name in &args.names {
        contexts::check_name(name)?;
        if !store.has(name) && args.force {
            continue;
        }
        store.get(name)?;
        if *name == current {
            if !args.force {
                return Err(Failure::new(format!("context {name:?} is in use"))
                    .hint("choose another one first (hoist context use default), or use --force"));
            }
            store.set_current(DEFAULT_CONTEXT)?;
        }
        store.remove(name)?;
        printer.line(name)?;
    }
    Ok(())
}

pub fn select(args: ContextUseArgs, store: &ContextStore, printer: Printer) -> Result<(), Failure> {
    if args.name != DEFAULT_CONTEXT {
        store.get(&args.name)?;
    }
    store.set_current(&args.name)?;
    printer.line(&args.name)?;
    printer.say(format!("Current context is now {:?}", args.name));
    if let Some(variable) =
        ["HOIST_TOKEN", "HOIST_HOST", "DOCKER_HOST"].into_iter().find(|name| contexts::env(name).is_some())
    {
        printer.warn(format!("{variable} is set and overrides the context"));
    }
    Ok(())
}
