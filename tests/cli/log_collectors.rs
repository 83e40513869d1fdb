//! The log drivers `gelf` and `fluentd`.

use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

use serde_json::Value;

use crate::support::{CommandOutput, TestHost, wait_until};

/// Listens with the protocol of its first argument, runs the others as a command, and prints the one message.
const GELF_SERVER: &str = r#"
import socket, subprocess, sys, zlib
socket.setdefaulttimeout(60)
tcp = sys.argv[1] == "tcp"
server = socket.socket(type=socket.SOCK_STREAM if tcp else socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 12201))
if tcp:
    server.listen()
subprocess.run(sys.argv[2:], check=True, capture_output=True)
if tcp:
    message, _ = server.accept()[0].makefile("rb").read().split(b"\0")
else:
    first = server.recv(1420)
    chunks = sorted([first] + [server.recv(1420) for _ in range(first[11] - 1)])
    assert all(chunk[:11] == b"\x1e\x0f" + first[2:10] + bytes([n]) for n, chunk in enumerate(chunks))
    message = zlib.decompress(b"".join(chunk[12:] for chunk in chunks), 31)
print(message.decode())
"#;

#[test]
fn gelf_sends_compressed_chunks_over_udp_and_plain_json_over_tcp() {
    let host = TestHost::new();
    host.busybox();

    for protocol in ["udp", "tcp"] {
        let address = format!("--log-opt=gelf-address={protocol}://localhost:12201");
        let server = ["-c", GELF_SERVER, protocol, env!("CARGO_BIN_EXE_hoist"), "run", "--name", protocol];
        let flags = ["--log-driver=gelf", &address, "--log-opt=labels=role", "--label=role=db"];
        let command = ["busybox", "sh", "-c", "echo; echo $(seq 3000) >&2"];
        let received = host.other("python3", &[&server[..], &flags, &command].concat()).ok();

        let message: Value = serde_json::from_str(&received).unwrap();
        assert_eq!(message["short_message"], host.hoist(&["logs", protocol]).stderr.trim());
        assert_eq!(message["level"], 3);
        assert_eq!(message["_container_name"], protocol);
        assert_eq!(message["_role"], "db");
    }
}

fn run_with_fluentd(host: &TestHost, flags: &[&str], script: &str) -> CommandOutput {
    let address = format!("--log-opt=fluentd-address=unix://{}/fluentd.sock", host.path().display());
    host.hoist(&[&["run", "-d", "--log-driver=fluentd", &address], flags, &["busybox", "sh", "-c", script]].concat())
}

fn accept(server: &UnixListener) -> UnixStream {
    server.set_nonblocking(true).unwrap();
    let mut accepted = None;
    assert!(wait_until(|| {
        accepted = server.accept().ok();
        accepted.is_some()
    }));
    accepted.unwrap().0
}

fn receive(connection: &mut UnixStream) -> Vec<u8> {
    connection.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let mut buffer = [0; 4096];
    let count = connection.read(&mut buffer).unwrap();
    buffer[..count].to_vec()
}

#[test]
fn async_fluentd_keeps_lines_until_they_are_acknowledged() {
    let host = TestHost::new();
    host.busybox();
    assert!(run_with_fluentd(&host, &[], "true").fails(125).contains("fluentd-async=true"));

    let flags = [
        "--log-opt=fluentd-async=true",
        "--log-opt=fluentd-request-ack=true",
        "--log-opt=fluentd-retry-wait=20ms",
        "--log-opt=tag=web",
    ];
    run_with_fluentd(&host, &flags, "echo first; echo second; sleep 600").ok();
    let server = UnixListener::bind(host.path().join("fluentd.sock")).unwrap();
    let first = receive(&mut accept(&server));
    assert!(first.starts_with(b"\x94\xa3web") && first.escape_ascii().to_string().contains(r"\xa3log\xa5first"));

    let mut connection = accept(&server);
    assert_eq!(receive(&mut connection), first);
    let encoded_id = &first[first.len() - 34..];
    connection.write_all(&[b"\x81\xa3ack", encoded_id].concat()).unwrap();
    assert!(String::from_utf8_lossy(&receive(&mut connection)).contains("second"));
}

#[test]
fn hanging_collector_does_not_block_the_container() {
    let host = TestHost::new();
    host.busybox();
    let _never_read = UnixListener::bind(host.path().join("fluentd.sock")).unwrap();

    let flags = ["--name=box", "--log-opt=fluentd-buffer-limit=10", "--log-opt=fluentd-max-retries=1"];
    run_with_fluentd(&host, &flags, "yes $(seq 1000) | head -1000; echo end").ok();
    assert!(wait_until(|| host.hoist(&["logs", "--tail=1", "box"]).ok() == "end\n"));
    assert_eq!(host.hoist(&["wait", "box"]).ok(), "0\n");
}
