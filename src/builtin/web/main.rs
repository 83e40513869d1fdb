//! The web service in the built-in image: it shows which container answered, and the request that it received.
//!
//! `build.rs` compiles it into one static executable, because the image contains nothing else: no C library, no shell,
//! no resolver. So it only uses the standard library, and has its own resolver.
//!
//! ```text
//! hello [serve] [--listen ADDRESS:PORT] [--peer HOST[:PORT]] [--visits FILE] [--show FILE]...
//! hello check [HOST[:PORT]]
//! ```

mod resolve;
mod serve;
// This needs unsafe code, which Hoist itself forbids; its tests include this source.
#[cfg(not(test))]
mod signals;

use std::{env, process::ExitCode};

const USAGE: &str = "usage: hello [serve] [--listen ADDRESS:PORT] [--peer HOST[:PORT]] [--visits FILE] [--show FILE]...
       hello check [HOST[:PORT]]";

fn main() -> ExitCode {
    let mut arguments: Vec<String> = env::args().skip(1).collect();
    let command = match arguments.first() {
        Some(first) if !first.starts_with('-') => arguments.remove(0),
        _ => "serve".to_owned(),
    };
    let outcome = match command.as_str() {
        "serve" => serve::ServeOptions::parse(arguments).and_then(|options| serve::run(&options)),
        "check" => {
            let target = arguments.first().map_or("127.0.0.1:80", String::as_str);
            serve::fetch(target, "/healthz").map(|_| ())
        }
        other => Err(format!("unknown command {other:?}\n{USAGE}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("hello: {message}");
            ExitCode::FAILURE
        }
    }
}
