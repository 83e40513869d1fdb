//! Notebooks on the lab's GPUs: in a session, and through JupyterHub.

use std::fs;

use super::{Background, GpuLab};
use crate::support::wait_until;

const CELL: &str = "import getpass, glob; print(getpass.getuser(), *glob.glob(\"/dev/lab*\"), 6 * 7)";

/// Returns a lab that has Jupyter's commands. Those of the virtual environment name its Python by another path.
fn lab_with_jupyter() -> GpuLab {
    let lab = GpuLab::new("");
    fs::write(lab.site.in_home("notebook.py"), include_str!("../../clients/notebook.py")).unwrap();
    let install = r#"cd /usr/local/bin
        printf '#!/bin/sh\nshift; exec /home/clients/bin/python -m jupyterlab "$@"\n' >jupyter
        printf '#!/bin/sh\nexec /home/clients/bin/python -m batchspawner.singleuser "$@"\n' >batchspawner-singleuser
        chmod +x jupyter batchspawner-singleuser; ln -s /home/clients/bin/jupyterhub-singleuser .
        ln -s /home/clients/node_modules/.bin/configurable-http-proxy ."#;
    lab.site.shell(install).ok();
    lab
}

#[test]
fn open_prints_the_address_of_jupyter_in_a_session() {
    let lab = lab_with_jupyter();
    lab.ann("hoist session create dev --gpus 1 --constraint node.hostname==w1; hoist session create bare busybox").ok();
    assert!(lab.ann("hoist session open bare jupyter").fails(1).contains("jupyter: not found"));
    let open = || {
        lab.ann(": >address").ok();
        let forwarding =
            Background::start(&mut lab.user_command("ann", "m1", "exec hoist session open dev jupyter >>address"));
        let mut address = String::new();
        assert!(wait_until(|| {
            address = lab.ann("cat address").stdout;
            !address.is_empty()
        }));
        let (url, token) = address.trim().split_once("/lab?token=").unwrap();
        (forwarding, url.to_owned(), token.to_owned())
    };
    let (forwarding, url, token) = open();
    let output = lab.ann(&format!("/home/clients/bin/python /home/notebook.py {url} {token} '{CELL}'")).ok();
    assert_eq!(output, "ann /dev/lab0 42\n");
    assert_eq!(lab.ann(&format!("curl -so /dev/null -w '%{{http_code}}' {url}/api/kernels")).ok(), "403");

    // The server and its kernel outlive the command.
    drop(forwarding);
    let (_forwarding, url, same) = open();
    assert!(lab.ann(&format!("curl -sS '{url}/api/kernels?token={same}'")).ok().contains("execution_state"));
}

#[test]
fn jupyterhub_starts_a_notebook_through_batchspawner() {
    let lab = lab_with_jupyter();
    let example = include_str!("../../../examples/jupyterhub/jupyterhub_config.py");
    let of_test = "c.JupyterHub.services = [{'name': 'test', 'api_token': 'secret-of-the-test'}]
c.JupyterHub.load_roles = [{'name': 'test', 'services': ['test'], 'scopes': ['admin:users', 'admin:servers', 'access:servers']}]\n";
    fs::write(lab.site.path().join("work/jupyterhub_config.py"), format!("{example}{of_test}")).unwrap();
    // The notebook runs on the other machine.
    lab.root("printf '10.213.0.1 m1\\n10.213.0.2 w1\\n' >>/etc/hosts; hoist node update --availability pause m1").ok();
    let hub = "exec timeout --foreground 230 /home/clients/bin/python -m jupyterhub --log-level=WARN";
    let _hub = Background::start(lab.on("m1").args(["sh", "-c", hub]));
    let ask = |request: &str| {
        lab.root(&format!(
            "curl -sSf -H 'Authorization: token secret-of-the-test' http://127.0.0.1:8000/hub/api/{request}"
        ))
    };
    assert!(wait_until(|| ask("users").code == 0));
    ask("users/ann -X POST").ok();
    ask("users/ann/server -X POST").ok();
    let progress = ask("users/ann/server/progress -m 150").ok();
    assert!(progress.contains("\"ready\": true"), "{progress}{:?}", lab.ann("cat jupyterhub_slurmspawner_*"));
    let run = format!(
        "/home/clients/bin/python /home/notebook.py http://127.0.0.1:8000/user/ann secret-of-the-test '{CELL}'"
    );
    assert_eq!(lab.root(&run).ok(), "ann /dev/lab0 42\n");
    assert_eq!(lab.ann("squeue -h -o '%T %B'").ok(), "RUNNING w1\n");
    ask("users/ann/server -X DELETE").ok();
    lab.wait_for("squeue -h", "");
}
