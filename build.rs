//! Decides whether the binary has the daemon. If so, compiles the programs that run inside containers.
#![allow(clippy::print_stdout)] // a build script speaks to cargo through its output

#[path = "agent/runtime/static_program.rs"]
mod static_program;

use std::{env, error::Error, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rustc-check-cfg=cfg(with_daemon)");
    if env::var_os("CARGO_FEATURE_DAEMON").is_none() || env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        return Ok(());
    }

    println!("cargo:rustc-cfg=with_daemon");
    program("hello", "src/builtin/web")?;
    program("steps", "src/builtin/steps")
}

/// Compiles the program in this directory into one static executable.
fn program(name: &str, source: &str) -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={source}");
    static_program::compile(name, &Path::new(source).join("main.rs"), &[])
}
