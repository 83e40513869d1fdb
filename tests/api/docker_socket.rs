//! Docker's socket path, for clients and for containers, and sockets across restarts of the daemon.

use std::process::Command;

use crate::support::{HOIST, TestHost, busybox_tar, run};

/// Runs a script as the only user of a machine with its own `/run`, processes and network, and without Docker. It gets
/// the function `start` for a daemon with the default run root. Returns the output.
fn on_own_machine(script: &str) -> String {
    const PREPARE: &str = r#"
        set -e
        mount -t tmpfs run /run; mount --make-rshared /; ip link set lo up
        for dockerd in /usr/bin/dockerd /usr/sbin/dockerd /usr/local/bin/dockerd /usr/local/sbin/dockerd /snap/bin/docker; do
            [ ! -f $dockerd ] || mount --bind /dev/null $dockerd
        done
        hoist() { "$HOIST" -H unix:///run/hoist/hoist.sock "$@"; }
        start() {
            "$HOIST" daemon --data-root "$PWD/data" 2> daemon.log & daemon=$!
            trap 'kill $daemon; wait' EXIT
            until hoist ps > /dev/null 2>&1; do kill -0 $daemon || { cat daemon.log >&2; exit 1; }; sleep 0.05; done
            hoist import busybox.tar busybox > /dev/null
        }
        gets_own_socket() {
            inode=$(hoist run --rm "$@" busybox stat -c %d:%i /s 2> warnings)
            [ "$inode" = "$(stat -c %d:%i /run/hoist/hoist.sock)" ] && echo own || echo other
        }
    "#;
    let dir = tempfile::tempdir().unwrap();
    busybox_tar(&dir.path().join("busybox.tar"));
    let mut unshare = Command::new("unshare");
    unshare
        .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c"])
        .arg([PREPARE, script].concat());
    run(unshare.current_dir(dir.path()).env("HOIST", HOIST).env("HOME", dir.path())).ok()
}

#[test]
fn without_docker_its_socket_path_leads_to_hoist() {
    let output = on_own_machine(
        "mkdir /run/docker.sock
        start
        curl -sS --unix-socket /var/run/docker.sock http://x/_ping; echo
        gets_own_socket -v /var/run/docker.sock:/s
        cat warnings
        rm /run/docker.sock
        gets_own_socket -v /run/docker.sock:/s:ro
        gets_own_socket --mount type=bind,src=/var/run/docker.sock,dst=/s
        [ -e /run/docker.sock ] || echo nothing created",
    );
    assert_eq!(output, "OK\nown\nown\nown\nnothing created\n");
}

#[test]
fn beside_docker_its_socket_stays_and_containers_get_hoists_with_a_warning() {
    let output = on_own_machine(
        r#"python3 -c 'import socket; socket.socket(socket.AF_UNIX).bind("/run/docker.sock")'
        start
        stat -c %F /run/docker.sock
        gets_own_socket -v /var/run/docker.sock:/s
        grep -o "gets Hoist's socket" warnings
        ln -s /run/docker.sock /run/other.sock
        gets_own_socket -v /run/other.sock:/s"#,
    );
    assert_eq!(output, "socket\nown\ngets Hoist's socket\nother\n");
}

#[test]
fn info_names_containers_that_lost_the_socket_in_a_restart() {
    let mut host = TestHost::new();
    host.busybox();
    let bind = format!("{}:/s", host.socket().display());
    host.hoist(&["run", "-d", "--name", "proxy", "-v", &bind, "busybox", "sleep", "600"]).ok();
    host.hoist(&["run", "-d", "--name", "plain", "busybox", "sleep", "600"]).ok();
    let warnings = |host: &TestHost| host.hoist(&["info", "-f", "{{range .Warnings}}{{.}}{{end}}"]).ok();
    assert!(!warnings(&host).contains("socket"));
    host.restart_with(&[]);
    assert!(warnings(&host).contains("run \"hoist restart proxy\""), "{}", warnings(&host));
    assert!(host.daemon_log().contains("hoist restart proxy"));
    host.hoist(&["restart", "-t", "0", "proxy"]).ok();
    assert!(!warnings(&host).contains("socket"));
}

/// Passes a listening TCP socket on 127.0.0.1:2376 to a program, as systemd does.
const ACTIVATE: &str = r#"
    cat > activate.py << 'END'
import os, socket, sys
listener = socket.create_server(("127.0.0.1", 2376))
os.dup2(listener.fileno(), 3)
os.set_inheritable(3, True)
os.execve(sys.argv[1], sys.argv[1:], {**os.environ, "LISTEN_FDS": "1", "LISTEN_PID": str(os.getpid())})
END
"#;

#[test]
fn activated_tcp_socket_is_refused_without_tls() {
    let script = r#"python3 activate.py "$HOIST" daemon --data-root "$PWD/data" -H fd:// 2>&1 || echo failed"#;
    let output = on_own_machine(&[ACTIVATE, script].concat());
    assert!(output.contains("TCP needs mutual TLS") && output.ends_with("failed\n"), "{output}");
}

#[test]
fn activated_tcp_socket_serves_a_context_that_skips_verification() {
    let script = r#"
        new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=$name \
            -keyout $name.key -out $name.pem "$@" 2> /dev/null; }
        new ca
        for name in server client; do new $name -CA ca.pem -CAkey ca.key -addext basicConstraints=CA:FALSE; done
        python3 activate.py "$HOIST" daemon --data-root "$PWD/data" --tlsverify --tlscacert ca.pem --tlscert server.pem \
            --tlskey server.key 2> daemon.log & daemon=$!
        trap 'kill $daemon; wait' EXIT
        until hoist ps > /dev/null 2>&1; do kill -0 $daemon || { cat daemon.log >&2; exit 1; }; sleep 0.05; done
        endpoint=host=tcp://127.0.0.1:2376,cert=client.pem,key=client.key
        "$HOIST" context create checked --docker $endpoint,ca=ca.pem
        "$HOIST" -c checked ps -q 2> /dev/null || echo wrong name
        "$HOIST" context create unchecked --docker $endpoint,skip-tls-verify=true
        "$HOIST" -c unchecked version -f '{{.Server.Platform.Name}}'"#;
    assert_eq!(on_own_machine(&[ACTIVATE, script].concat()), "checked\nwrong name\nunchecked\nHoist\n");
}
