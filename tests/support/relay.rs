//! Stands between a command and its daemon, and fails or delays some requests.

use std::{
    io::{Read, Write},
    net::Shutdown,
    os::unix::net::{UnixListener, UnixStream},
    process::Command,
    sync::Mutex,
    thread,
};

use super::{CommandOutput, TestHost, run};

const FAILURE: &[u8] =
    b"HTTP/1.1 500 Internal Server Error\r\nConnection: close\r\nContent-Length: 18\r\n\r\n{\"message\":\"oops\"}";

#[derive(PartialEq)]
pub enum Fault {
    Status500,
    Delay,
}

pub struct Relay<'a> {
    /// The first `faults` requests that contain this text meet the fault.
    pub request: &'a str,
    pub faults: usize,
    pub fault: Fault,
    /// The first answer that contains this text breaks off after it.
    pub cut_after: Option<&'a str>,
}

impl<'a> Relay<'a> {
    pub fn failing(request: &'a str) -> Self {
        Self { request, faults: 1, fault: Fault::Status500, cut_after: None }
    }

    pub fn delaying(request: &'a str) -> Self {
        Self { fault: Fault::Delay, ..Self::failing(request) }
    }

    /// Runs a command through the relay. A request that meets the fault first waits for `meanwhile`.
    pub fn run(self, host: &TestHost, command: &mut Command, meanwhile: impl Fn() + Sync) -> CommandOutput {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("relay.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let daemon = host.socket();

        let faults = Mutex::new(0);
        let must_fail = |request: &str| {
            let mut faults = faults.lock().unwrap();
            let is_due = *faults < self.faults && request.contains(self.request);
            if is_due {
                meanwhile();
                *faults += 1;
            }
            is_due && self.fault == Fault::Status500
        };
        let pending_cut = Mutex::new(self.cut_after);
        let must_cut = |answer: &str| pending_cut.lock().unwrap().take_if(|text| answer.contains(*text)).is_some();

        let output = thread::scope(|scope| {
            scope.spawn(|| {
                while let Ok((client, _)) = listener.accept() {
                    let server = UnixStream::connect(&daemon).unwrap();
                    let (to_client, from_server) = (client.try_clone().unwrap(), server.try_clone().unwrap());
                    scope.spawn(|| pass_answers(from_server, to_client, &must_cut));
                    scope.spawn(|| pass_requests(client, server, &must_fail));
                }
            });

            let output = run(command.env("HOIST_HOST", format!("unix://{}", socket.display())));
            rustix::net::shutdown(&listener, rustix::net::Shutdown::Both).unwrap();
            output
        });
        assert!(*faults.lock().unwrap() > 0, "no request contained {}: {}", self.request, output.stderr);
        output
    }
}

fn pass_requests(mut client: UnixStream, mut server: UnixStream, must_fail: &impl Fn(&str) -> bool) {
    let mut buffer = [0; 16 << 10];
    while let Ok(count @ 1..) = client.read(&mut buffer) {
        if must_fail(&String::from_utf8_lossy(&buffer[..count])) {
            // The command may have given up the request.
            let _ = client.write_all(FAILURE);
            break;
        }
        if server.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    let _ = server.shutdown(Shutdown::Write);
}

fn pass_answers(mut server: UnixStream, mut client: UnixStream, must_cut: &impl Fn(&str) -> bool) {
    let mut buffer = [0; 16 << 10];
    while let Ok(count @ 1..) = server.read(&mut buffer) {
        if client.write_all(&buffer[..count]).is_err() || must_cut(&String::from_utf8_lossy(&buffer[..count])) {
            break;
        }
    }
    let _ = client.shutdown(Shutdown::Write);
}
