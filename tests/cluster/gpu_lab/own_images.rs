//! Users run their own images without a registry.

use super::GpuLab;

/// Unpacks busybox into `tree`, with a file that tells whose image it is.
const MAKE_TREE: &str = "mkdir tree; tar -xf ../busybox.tar -C tree; id -un >tree/owner";

#[test]
fn a_sif_file_runs_on_another_node_with_its_environment() {
    let lab = GpuLab::new("");
    lab.write("mine.def", "Bootstrap: localimage\nFrom: tree\n%environment\n    export GREETING=hello\n");
    lab.ann(&format!("{MAKE_TREE}; hoist apptainer build mine.sif mine.def")).ok();
    let script = "cat /owner; echo $GREETING; hostname";
    assert_eq!(lab.sbatch("-w w1 --container-image=./mine.sif", script).ok(), "ann\nhello\nw1\n");

    lab.ann("hoist session create tools ./mine.sif; hoist session ssh-config >config").ok();
    assert_eq!(lab.ann("ssh -F config tools.hoist 'echo $GREETING'").ok(), "hello\n");

    // The file is only sent once.
    let again = lab.ann("hoist job run ./mine.sif cat /owner");
    assert!(!again.stderr.contains("sending"), "{again:?}");
    assert_eq!(again.ok(), "ann\n");
    let refused = lab.ann("hoist job run ./mine.def true");
    assert!(refused.code != 0 && refused.stderr.contains("cannot use the image ./mine.def"), "{refused:?}");
}

#[test]
fn private_image_does_not_replace_other_images() {
    let lab = GpuLab::new("");
    let own_daemon =
        "export XDG_RUNTIME_DIR=$PWD/run; mkdir -p -m 700 run; own() { env -u HOIST_HOST -u DOCKER_HOST hoist \"$@\"; }
        stop() { kill $(cat run/hoist/hoist.pid); }; trap stop EXIT";
    let import = format!("{own_daemon}; {MAKE_TREE}; tar -cC tree . | own import - busybox >/dev/null");
    assert_eq!(lab.ann(&format!("{import}; hoist job run busybox cat /owner")).ok(), "ann\n");
    // The archive has the same name in it, and is submitted on a worker.
    let archive = format!(
        "{import}; own save -o mine.tar busybox; hoist job run --constraint node.hostname==m1 mine.tar cat /owner"
    );
    assert_eq!(lab.user("bob", "w1", &archive).ok(), "bob\n");
    assert_ne!(lab.root("hoist job run busybox cat /owner").code, 0);

    let name = lab.root("hoist images --format '{{.Repository}}:{{.Tag}} {{.ID}}' | grep user-62001/").ok();
    for image in name.split_whitespace() {
        let refused =
            lab.user("bob", "m1", &format!("hoist job run --constraint node.hostname==m1 {image} cat /owner"));
        assert!(refused.code != 0 && refused.stdout.is_empty(), "{image}: {refused:?}");
    }
}
