//! Stands between a command and its daemon, and fails some requests.

use std::{
    io::{self, Read, Write},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    process::Command,
    sync::Mutex,
    thread,
};

use super::{CommandOutput, TestHost, run};

const FAILURE: &[u8] =
    b"HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\nContent-Length: 18\r\n\r\n{\"message\":\"oops\"}";

/// Runs a command. Its first `count` requests that contain `marker` wait for `before_failure`, and then get status 500.
pub fn fail_requests(
    host: &TestHost,
    command: &mut Command,
    marker: &str,
    count: usize,
    before_failure: impl Fn() + Sync,
) -> CommandOutput {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("relay.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let daemon = host.socket();

    let failed = Mutex::new(0);
    let must_fail = |request: &str| {
        let mut failed = failed.lock().unwrap();
        let is_due = *failed < count && request.contains(marker);
        if is_due {
            before_failure();
            *failed += 1;
        }
        is_due
    };

    let output = thread::scope(|scope| {
        scope.spawn(|| {
            while let Ok((client, _)) = listener.accept() {
                let server = UnixStream::connect(&daemon).unwrap();
                let (to_client, from_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                scope.spawn(|| pass_answers(from_server, to_client));
                scope.spawn(|| pass_requests(client, server, &must_fail));
            }
        });

        let output = run(command.env("HOIST_HOST", format!("unix://{}", socket.display())));
        rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).unwrap();
        output
    });
    assert!(*failed.lock().unwrap() > 0, "no request contained {marker}");
    output
}

fn pass_requests(mut client: UnixStream, mut server: UnixStream, must_fail: &impl Fn(&str) -> bool) {
    let mut buffer = [0; 16 << 10];
    while let Ok(count @ 1..) = client.read(&mut buffer) {
        if must_fail(&String::from_utf8_lossy(&buffer[..count])) {
            client.write_all(FAILURE).unwrap();
            break;
        }
        if server.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = server.shutdown(Shutdown::Write);
}

fn pass_answers(mut server: UnixStream, mut client: UnixStream) {
    let _ = io::copy(&mut server, &mut client);
    let _ = client.shutdown(Shutdown::Write);
}
