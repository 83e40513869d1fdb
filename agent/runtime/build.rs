//! Compiles the init program as a static executable, with the compiler that compiles Hoist.
#![allow(clippy::print_stdout)] // a build script speaks to cargo through its output

use std::{env, error::Error, path::Path, process::Command};

const SOURCE: &str = "src/launch/init/reaper.rs";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed={SOURCE}");
    println!("cargo:rustc-check-cfg=cfg(init_program)");
    let status = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
        .args(["--crate-name=init", "--crate-type=bin", "--edition=2024", "--cfg=init_program"])
        .args(["--target", &env::var("TARGET")?])
        .args(["-Copt-level=z", "-Cpanic=abort", "-Cstrip=symbols"])
        .args(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"])
        .arg("-o")
        .arg(Path::new(&env::var("OUT_DIR")?).join("init"))
        .arg(SOURCE)
        .status()?;
    if !status.success() {
        return Err(format!("{SOURCE} did not compile (is the static C library installed?)").into());
    }
    Ok(())
}
