//! Files and behaviour of Apptainer itself. The expected values are what its release 1.4.5 prints.

use std::fs;

use super::UnprivilegedUser;
use crate::support::{HOIST, run, wait_until};

/// Returns a user who has an image that Apptainer wrote, and a shell to mount into it.
fn with_image() -> UnprivilegedUser {
    let plain = UnprivilegedUser::new();
    plain.busybox("base");
    fs::write(plain.path("home/project/written.sif"), include_bytes!("../../data/apptainer/written.sif")).unwrap();
    plain
}

#[test]
fn image_written_by_apptainer_runs_and_inspects_the_same() {
    let plain = with_image();
    let says = |line: &str| plain.says(&format!("apptainer -q {line}")).ok();
    assert_eq!(says("run -B base/bin:/bin written.sif a 'b c'"), "run image a b c\n");
    let files = "cd /data; cat link hard; wc -c <long; tail -n1 long; wc -c <sparse; tr -d \"\\0\" <sparse | wc -c";
    assert_eq!(
        says(&format!("exec -B base/bin:/bin written.sif sh -c '{files}'")),
        "content\ncontent\n228894\nxxxxx\n1048576\n0\n"
    );
    let shown = says("inspect -l -e -H -r written.sif");
    let wanted = "#!/bin/sh\n\n    echo \"run $WHO $*\"\n    Read this.\n=== /.singularity.d/env/90-environment.sh ===\n\n    \
        export WHO=image\n    export PATH=/opt/bin:$PATH\n\nAuthor: Some One\norg.label-schema.build-arch: amd64\n";
    assert!(shown.starts_with(wanted), "{shown}");
    // The image can be the base of another image.
    says("build --sandbox box written.sif");
    assert_eq!(says("run -B base/bin:/bin box"), "run image \n");
    // Apptainer runs this script in an image that has no tests, and expects it to succeed.
    says("exec -B base/bin:/bin box /.singularity.d/actions/test");
    assert!(says("inspect box").contains("deffile.from: written.sif\n"));
}

#[test]
fn flags_behave_as_in_apptainer() {
    let plain = with_image();
    plain.says("mkdir work; printf 'A=1\\nB=$A-$ON_HOST\\n' >variables").ok();
    for (flags, script, wanted) in [
        ("--env 'PATH=/x:$PATH' --env 'A=\\$WHO $WHO'", "echo ${PATH%%:/usr*} $A", "/x:/opt/bin $WHO image"),
        ("--env 'A=$(echo \"hi\")' --env 'B=${WHO%ge}' --env 'C=pa$'", "echo $A $B $C", "\"hi\" ima pa$"),
        ("--no-eval --env 'A=$PATH'", "echo $A", "$PATH"),
        ("-e --env-file variables", "echo $A $B .$ON_HOST", "1 1-yes ."),
        ("--cleanenv=true --contain=false", "echo .$ON_HOST; ls -d work", ".\nwork"),
        ("--pwd /bin --pwd data -e -e", "echo $PWD", "/data"),
        ("-B work:/w:ro", "echo $APPTAINER_BIND", "/bin,/w"),
        (
            "-B variables:/new/variables -B .:/new -H work:/new/work",
            "ls -d /new/variables ~",
            "/new/variables\n/new/work",
        ),
        ("--pid --no-init", "echo $$", "1"),
        ("-C --no-pid", "[ $$ -gt 4 ] && echo shared", "shared"),
        ("-c -W work -S /scr", "echo kept | tee ~/a /scr/b", "kept"),
    ] {
        let said = plain.says(&format!("apptainer -q exec -B base/bin:/bin {flags} written.sif sh -c '{script}'")).ok();
        assert_eq!(said.trim_end(), wanted, "{flags}");
    }
    assert_eq!(plain.says("cat work/home/a work/scratch/scr/b").ok(), "kept\nkept\n");
    assert_eq!(
        plain.says("apptainer cache clean -f --type blob; apptainer cache list -v | grep -c image$").ok(),
        "1\n"
    );
    plain.says("apptainer cache clean -f -T all; apptainer cache list -v | grep image$").fails(1);
}

#[test]
fn cleaning_the_cache_keeps_exactly_the_images_that_run_from_it() {
    let (plain, other) = (with_image(), with_image());
    let clean = "apptainer cache clean -f; apptainer cache list -v | grep -c image$";
    for flags in ["", "--writable-tmpfs"] {
        plain.says(&format!("apptainer instance start {flags} -B base/bin:/bin written.sif web")).ok();
        other.says("apptainer exec -B base/bin:/bin written.sif true").ok();
        let kept = [&plain, &other].map(|user| user.says(clean).stdout);
        plain.says("apptainer instance stop web").ok();
        assert_eq!(kept, ["1\n", "0\n"], "{flags}");
    }
}

#[test]
fn instances_use_the_same_location_as_apptainer() {
    let plain = with_image();
    plain.says("apptainer instance run --pid-file pid -B base/bin:/bin written.sif web a").ok();
    let listed = plain.says("apptainer instance list | tail -n1 | awk '{print $2}'").ok();
    assert_eq!(plain.says("cat pid").ok(), listed);
    let log = || plain.says("cat ~/.apptainer/instances/logs/$(uname -n)/plain/web.out").stdout;
    assert!(wait_until(|| log() == "run image a\n"), "{}", log());
    let names = plain.says("apptainer exec instance://web sh -c 'echo $APPTAINER_INSTANCE $APPTAINER_NAME'").ok();
    assert_eq!(names, "web written.sif\n");
    plain.says("apptainer instance stop web").ok();
    plain.says("apptainer instance stop web").fails(1);
}

#[test]
fn driver_libraries_and_job_gpus_reach_the_container() {
    let plain = with_image();
    // A driver that exists only in the mount namespace of this command.
    let driver = "mount -t tmpfs none /proc/driver; mkdir /proc/driver/nvidia $R/driver
        echo 'NVRM version: NVIDIA UNIX Kernel Module  570.1' >/proc/driver/nvidia/version
        echo cuda >$R/driver/libcuda.so.570.1; ln -s libcuda.so.570.1 $R/driver/libcuda.so.1
        mount -t overlay -o lowerdir=$R/driver:/usr/lib none /usr/lib; exec \"$@\"";
    let inner = plain.command(
        "CUDA_VISIBLE_DEVICES=3 apptainer exec -e --nv -B base/bin:/bin written.sif \
         sh -c 'cat $LD_LIBRARY_PATH/libcuda.so.570.1; echo $CUDA_VISIBLE_DEVICES'",
    );
    let mut command = std::process::Command::new("unshare");
    command.args(["--mount", "sh", "-ec", driver, "sh"]).arg(inner.get_program()).args(inner.get_args());
    command.env("R", plain.root.path()).env("HOIST", HOIST);
    assert_eq!(run(&mut command).ok(), "cuda\n3\n");
}
