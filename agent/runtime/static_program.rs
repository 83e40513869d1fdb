//! For build scripts: compiles a program that runs inside containers, with the compiler that compiles Hoist.

use std::{env, error::Error, path::Path, process::Command};

/// Compiles a file without dependencies to the static executable `name` in `OUT_DIR`.
pub fn compile(name: &str, source: &Path, flags: &[&str]) -> Result<(), Box<dyn Error>> {
    let status = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()))
        .args(["--crate-name", name, "--crate-type=bin", "--edition=2024", "--target", &env::var("TARGET")?])
        .args(["-Copt-level=z", "-Ccodegen-units=1", "-Cpanic=abort", "-Cstrip=symbols"])
        .args(["-Ctarget-feature=+crt-static", "-Crelocation-model=static"])
        .args(flags)
        .args(cross_linker()?.map(|linker| format!("-Clinker={linker}")))
        .arg("-o")
        .arg(Path::new(&env::var("OUT_DIR")?).join(name))
        .arg(source)
        .status()?;
    if !status.success() {
        return Err(format!("{} did not compile (is the static C library installed?)", source.display()).into());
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
