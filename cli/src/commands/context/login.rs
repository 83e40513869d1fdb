//! `hoist context login`

use std::io::IsTerminal;

use hoist_link::access::AccessToken;
use hoist_proto::spec::AccessSummary;

use crate::{
    args::context::ContextLoginArgs,
    client::{Client, DaemonHost},
    contexts::{self, ContextEndpoint, ContextMeta, ContextStore, DaemonSelection},
    failure::Failure,
    printer::Printer,
};

/// Stores a token, once its cluster has accepted it.
pub fn run(
    args: &ContextLoginArgs,
    choice: &DaemonSelection,
    store: &ContextStore,
    printer: Printer,
) -> Result<(), Failure> {
    let name = &args.name;
    if name.starts_with(AccessToken::PREFIX) || std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            "the token is read from standard input, and the argument is a name for the context",
        )
        .hint("for example: hoist context login prod < token"));
    }
    contexts::check_name(name)?;

    let token: AccessToken =
        hoist_toolbox::text_file::read_stdin()?.parse().map_err(|error| Failure::from_error(&error))?;
    let mut meta =
        if store.has(name) { store.get(name)? } else { ContextMeta { name: name.clone(), ..ContextMeta::default() } };
    let host = match chosen_host(&meta, store).filter(|_| choice.host.is_none()) {
        Some(host) => host,
        None => contexts::host_for_token(choice, &token)?,
    };

    let client = Client::with_token(host.clone(), token.clone());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let summary: AccessSummary = runtime.block_on(client.get("/hoist/v1/access").read())?;

    meta.endpoints.insert("docker".to_owned(), ContextEndpoint { host: host.to_string(), skip_tls_verify: false });
    store.set_token(name, &token)?;
    store.put(&meta, None)?;

    printer.line(name)?;
    printer.say(format!("Logged in to {host} as {}", summary.rights.user));
    if contexts::current(choice, store)? != *name {
        printer.say(format!("To use it from now on: hoist context use {name}"));
    }
    Ok(())
}

/// Returns the host of a context if its user has chosen that, and not an earlier token.
fn chosen_host(meta: &ContextMeta, store: &ContextStore) -> Option<DaemonHost> {
    let host = DaemonHost::parse(&meta.docker().host).ok()?;
    let of_earlier_token = store.token(&meta.name).ok().flatten().and_then(|token| token.endpoint).map(DaemonHost::Tcp);

    (of_earlier_token.as_ref() != Some(&host)).then_some(host)
}
