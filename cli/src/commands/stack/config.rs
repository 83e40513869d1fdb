//! `hoist stack config`

use super::project_args;
use crate::{CommandResult, Context, Exit, args::stack::ConfigArgs, commands::compose};

/// Prints the merged and interpolated files.
pub fn run(cx: &Context, args: ConfigArgs) -> CommandResult {
    let project = project_args(&args.compose_files, None, false);
    cx.printer.text(compose::canonical(cx, &project, !args.skip_interpolation)?)?;
    Ok(Exit::OK)
}
