//! The binary of `cargo build --no-default-features`, for the tests. As an example it only needs linking, where that
//! command would compile many crates again with fewer features.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    hoist_proto::source::SourceCommit::set_current(hoist_toolbox::source_commit!());
    hoist_cli::client_main()
}
