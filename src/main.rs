//! The program. Its code is in `lib.rs`, which is compiled while the command line's crate still is.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    hoist::main()
}
