//! Compiles the programs that run inside containers: static executables, with the compiler that compiles Hoist.
#![allow(clippy::print_stdout)] // a build script speaks to cargo through its output

use std::{env, error::Error, path::Path, process::Command};

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    program("hello", "src/builtin/web")?;
    program("steps", "src/builtin/steps")
}

/// Compiles the program in this directory into one static executable.
fn program(name: &str, source: &str) -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={source}");
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let status = Command::new(rustc)
        .args(["--crate-name", name, "--crate-type=bin", "--edition=2024", "--target", &env::var("TARGET")?])
        .args(["-Copt-level=z", "-Ccodegen-units=1", "-Cpanic=abort", "-Cstrip=symbols"])
        .args(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"])
        .arg("-o")
        .arg(Path::new(&env::var("OUT_DIR")?).join(name))
        .arg(Path::new(source).join("main.rs"))
        .status()?;
    if !status.success() {
        return Err(format!("the program in {source} did not compile (is the static C library installed?)").into());
    }
    Ok(())
}
