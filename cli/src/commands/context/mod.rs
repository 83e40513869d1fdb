//! `hoist context …`

mod change;
mod login;
mod show;

use crate::{
    CommandResult, Exit,
    args::context::ContextCommand,
    contexts::{ContextStore, DaemonSelection},
    printer::Printer,
};

/// Runs a command for contexts, which needs no daemon of a context.
pub fn run(command: ContextCommand, choice: &DaemonSelection, store: &ContextStore, printer: Printer) -> CommandResult {
    use ContextCommand as C;
    match command {
        C::Create(args) => change::create(args, store, printer)?,
        C::Update(args) => change::update(args, store, printer)?,
        C::Export(args) => change::export(args, store, printer)?,
        C::Import(args) => change::import(args, store, printer)?,
        C::Login(args) => login::run(&args, choice, store, printer)?,
        C::Rm(args) => change::remove(args, choice, store, printer)?,
        C::Use(args) => change::select(args, store, printer)?,
        C::Inspect(args) => show::inspect(args, choice, store, printer)?,
        C::Ls(args) => show::list(args, choice, store, printer)?,
        C::Show => printer.line(crate::contexts::current(choice, store)?)?,
    }
    Ok(Exit::OK)
}
