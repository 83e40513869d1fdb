//! What a program takes for private is private to its job: temporary files, process ids, CPUs and forwarded ports.

use std::collections::BTreeSet;
use std::os::unix::fs::symlink;

use super::{Background, GpuLab};
use crate::support::wait_until;

const OWN_CPUS: &str = "grep Cpus_allowed_list /proc/self/status | cut -f2";

/// Returns how many files with this name the nodes' data roots have.
fn stored_files(lab: &GpuLab, name: &str) -> usize {
    lab.site.shell(&format!("find \"$HOIST_DATA_ROOT\" -name {name} || true")).stdout.lines().count()
}

#[test]
fn jobs_on_one_node_share_no_temporary_files_process_ids_or_cpus() {
    let lab = GpuLab::new("");
    let script = format!(
        "#!/bin/sh
         for dir in $TMPDIR $SLURM_TMPDIR /var/tmp /dev/shm; do echo $1 >>$dir/left-by-job; done
         echo $$ >pid.$1; srun sh -c '{OWN_CPUS}' >cpus.$1
         cat /tmp/left-by-job /var/tmp/left-by-job /dev/shm/left-by-job | xargs >seen.$1; sleep 600"
    );
    lab.write("hold.sh", &script);
    let hold = |name: &str| {
        lab.ann(&format!("TMPDIR=$HOME sbatch -w w1 --no-requeue hold.sh {name}")).ok();
        lab.wait_for(&format!("cat seen.{name}"), &format!("{name} {name} {name} {name}\n"));
    };

    // A new daemon knows what the first job holds.
    hold("a");
    lab.site.shell("hoist lab stop w1; hoist lab start w1").ok();
    hold("b");
    let cpus = lab.ann("cat cpus.a cpus.b").ok();
    assert_eq!(cpus.lines().map(|cpu| cpu.parse::<u32>().unwrap()).collect::<BTreeSet<_>>().len(), 2, "{cpus}");
    assert_eq!(lab.ann(&format!("for job in 1 2; do hoist job exec $job sh -c '{OWN_CPUS}'; done")).ok(), cpus);

    // The first processes of plain jobs, on another node.
    for name in ["c", "d"] {
        let job = "hoist job run --constraint node.hostname==m1 -v $HOME:/out busybox";
        lab.ann(&format!("{job} sh -c 'echo $$ >/out/pid.{name}; touch /tmp/left-by-job'")).ok();
    }
    assert_eq!(lab.ann("sort -u pid.? | wc -l").ok(), "4\n");

    assert!(wait_until(|| stored_files(&lab, "left-by-job") == 4));
    let files = lab.site.shell("find \"$HOIST_DATA_ROOT\" -name left-by-job | xargs").stdout;
    assert_eq!(lab.user("bob", "w1", &format!("cat {files}")).stdout, "");

    lab.ann("scancel 1").ok();
    assert!(wait_until(|| stored_files(&lab, "left-by-job") == 2));
    lab.site.shell("hoist lab kill w1; hoist lab start w1").ok();
    assert!(wait_until(|| stored_files(&lab, "left-by-job") == 0));
}

#[test]
fn scratch_space_has_a_limit_and_hides_nothing_that_the_job_was_given() {
    let lab = GpuLab::new(
        "  - { name: small, node_files: true, default_scratch: 2m, max_scratch: 16m }
  - { name: shared, node_files: true, keep_tmp: true }\n",
    );
    let fill = "head -c 4000000 /dev/zero";

    let stopped = lab.sbatch("-p small", &format!("exec 3>/tmp/big; rm /tmp/big; {fill} >&3; sleep 600"));
    assert!(stopped.code != 0 && stopped.stdout.contains("exceed its scratch space"), "{stopped:?}");
    let short = lab.ann(&format!("hoist job run --scratch 2m busybox sh -c '{fill} >/tmp/big'"));
    assert!(short.code != 0 && short.stderr.contains("exceeded its scratch space"), "{short:?}");

    lab.sbatch("-p small --tmp=8M", &format!("{fill} >/tmp/big; truncate -s 1G /tmp/sparse")).ok();
    assert!(lab.ann("sbatch -p small --tmp=1G --wrap true").stderr.contains("partition small allows"));

    // Not in the lab's own directory, which stays visible because `DOCKER_HOST` leads into it.
    let project = tempfile::tempdir_in("/var/tmp").unwrap();
    let dir = project.path().display();
    lab.site.shell(&format!("chown ann {dir}")).ok();
    let probe = format!("test -d {dir} && echo visible; touch $TMPDIR/file && echo $TMPDIR");
    assert_eq!(lab.sbatch("", &probe).ok(), "/tmp\n");
    assert_eq!(lab.sbatch("-p shared", &probe).ok(), "visible\n/.hoist/tmp\n");
    assert_eq!(lab.ann(&format!("cd {dir}; sbatch -W -o out --wrap '{probe}' >&2; cat out")).ok(), "visible\n/tmp\n");

    // A script can empty its directory, and the node deletes nothing in a mount or through a link.
    let given = tempfile::tempdir_in("/tmp").unwrap();
    let data = given.path().display();
    let link = tempfile::Builder::new().make_in("/var/tmp", |path| symlink(given.path(), path)).unwrap();
    lab.site.shell(&format!("touch {data}/input; chown -R ann {data}")).ok();
    let script = "ls -A $SLURM_TMPDIR; ln -s $DATA /tmp/left-by-job; ls $DATA/";
    assert_eq!(lab.sbatch(&format!("--export=ALL,DATA={}", link.path().display()), script).ok(), "input\n");
    assert!(wait_until(|| stored_files(&lab, "left-by-job") == 0));
    assert!(given.path().join("input").exists());

    // Results outside of the scratch space can still be copied.
    let job =
        format!("hoist job run --constraint node.hostname==m1 -l result -v {dir}:/tmp/in/dir busybox touch /model");
    let copy = "c=$(hoist ps -aq -f label=result); hoist cp $c:/model .; hoist cp $c:/tmp/in/dir/out .";
    lab.root(&format!("{job}; {copy}")).ok();
}

#[test]
fn links_and_forwarded_ports_work_with_the_owners_rights() {
    let lab = GpuLab::new("");
    lab.site.shell("install -d -o ann /home/disk /home/disk/run; install -d /home/bob/open").ok();
    lab.ann("ln -s /home/disk scratch; ln -s /home/disk/missing dangling; ln -s /home/bob/open closed").ok();

    for partition in ["shell", "boxed"] {
        let submit = format!("sbatch -W -p {partition} --chdir ~/scratch/run -o ~/scratch/out --wrap 'pwd -P'");
        assert_eq!(lab.ann(&format!("{submit} >&2; cat scratch/out; rm scratch/out")).ok(), "/home/disk/run\n");
    }
    for link in ["dangling", "closed"] {
        assert_ne!(lab.ann(&format!("sbatch -W --chdir ~/{link} --wrap true")).code, 0, "{link}");
    }
    assert!(!lab.site.in_home("disk/missing").exists());

    let serve = "exec hoist job run -p 18004:8000 -v /home/data:/data busybox httpd -f -p 8000 -h /data 2>/dev/null";
    let _forwarding = Background::start(&mut lab.user_command("ann", "m1", serve));
    let fetch = "curl -s http://127.0.0.1:18004/set || echo refused";
    lab.wait_for(fetch, "cats\n");
    assert_eq!(lab.user("bob", "m1", fetch).ok(), "refused\n");
}
