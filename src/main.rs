//! The binary. Its code is in `lib.rs`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    hoist_proto::source::SourceCommit::set_current(hoist_toolbox::source_commit!());
    hoist::main()
}
