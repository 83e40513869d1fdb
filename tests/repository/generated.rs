//! The code in the `generated` folders is what the `.proto` files generate.
//!
//! It is checked in so that a build need not compile the generator first. These tests regenerate an outdated file and
//! fail, so that the change is noticed and committed.

use std::{error::Error, fs, path::Path};

use tonic_prost_build::{Builder, configure};

fn check(builder: Builder, sources: &str, files: &[&str], generated: &str) -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let out = tempfile::tempdir()?;
    let descriptors = protox::compile(files, [root.join(sources)])?;
    builder.out_dir(out.path()).emit_rerun_if_changed(false).compile_fds(descriptors)?;
    let mut renewed = Vec::new();
    for entry in fs::read_dir(out.path())? {
        let entry = entry?;
        let code = fs::read_to_string(entry.path())?.replace("#[async_trait]", "#[hoist_toolbox::boxed]");
        let file = root.join(generated).join(entry.file_name());
        if fs::read_to_string(&file).ok().as_ref() != Some(&code) {
            fs::write(&file, code)?;
            renewed.push(file);
        }
    }
    assert!(renewed.is_empty(), "outdated and now renewed, to be committed: {renewed:?}");
    Ok(())
}

#[test]
fn generated_cluster_messages_are_up_to_date() -> Result<(), Box<dyn Error>> {
    check(configure(), "proto/proto", &["hoist.proto"], "proto/src/wire/generated")
}

/// The daemon implements BuildKit's services, and calls those of a client's session by name.
#[test]
fn generated_buildkit_messages_are_up_to_date() -> Result<(), Box<dyn Error>> {
    let files = ["control.proto", "gateway.proto", "session.proto"];
    check(configure().build_client(false), "api/src/buildkit/proto", &files, "api/src/buildkit/proto/generated")
}
