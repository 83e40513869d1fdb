//! The binary. Its code is in `lib.rs`.
#![forbid(unsafe_code)]

fn main() -> std::process::ExitCode {
    hoist::main()
}
