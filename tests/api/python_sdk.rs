//! Uses the socket with the Python SDK (Debian's `python3-docker`); its requests are in `clients/sdk.py`.

use crate::support::{TestHost, run};

#[test]
fn docker_python_sdk_works_with_the_socket() {
    let mut host = TestHost::new();
    host.busybox();
    let registry = host.registry();
    let script = host.write("sdk.py", include_str!("../clients/sdk.py"));
    // Use Debian's own interpreter, because another one in PATH would not find Debian's packages.
    let mut command = host.command("/usr/bin/python3");
    command.arg(script).arg(registry).env("DOCKER_HOST", host.docker_host());
    let done = run(&mut command);
    assert_eq!(done.code, 0, "{}\n{}", done.stdout, done.stderr);
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
}
