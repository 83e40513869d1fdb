//! Decides whether the binary has the daemon. If so, compiles the programs that run inside containers: static
//! executables, with the compiler that compiles Hoist.
#![allow(clippy::print_stdout)] // a build script speaks to cargo through its output

use std::{env, error::Error, path::Path, process::Command};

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
    let rustc = env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let status = Command::new(rustc)
        .args(["--crate-name", name, "--crate-type=bin", "--edition=2024", "--target", &env::var("TARGET")?])
        .args(["-Copt-level=z", "-Ccodegen-units=1", "-Cpanic=abort", "-Cstrip=symbols"])
        .args(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"])
        .args(cross_linker()?.map(|linker| format!("-Clinker={linker}")))
        .arg("-o")
        .arg(Path::new(&env::var("OUT_DIR")?).join(name))
        .arg(Path::new(source).join("main.rs"))
        .status()?;
    if !status.success() {
        return Err(format!("the program in {source} did not compile (is the static C library installed?)").into());
    }
    Ok(())
}

/// Returns the linker for a target that is not this machine. `HOIST_STATIC_LINKER` replaces the one that cargo was
/// given, because Zig's cannot link the GNU C library statically.
fn cross_linker() -> Result<Option<String>, env::VarError> {
    println!("cargo:rerun-if-env-changed=HOIST_STATIC_LINKER");
    if env::var("TARGET")? == env::var("HOST")? {
        return Ok(None);
    }

    Ok(env::var("HOIST_STATIC_LINKER").or_else(|_| env::var("RUSTC_LINKER")).ok())
}
