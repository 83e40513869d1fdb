//! Compiles the init program as a static executable.
#![allow(clippy::print_stdout)] // a build script speaks to cargo through its output

mod static_program;

use std::{error::Error, path::Path};

const SOURCE: &str = "src/launch/init/reaper.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={SOURCE}");
    println!("cargo:rustc-check-cfg=cfg(init_program)");
    static_program::compile("init", Path::new(SOURCE), &["--cfg=init_program"])
}
