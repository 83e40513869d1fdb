//! What a script finds in its job, and what its owner learns afterwards.

use super::{GpuLab, sorted};

#[test]
fn a_script_has_the_nodes_name_and_its_owners_account() {
    let lab = GpuLab::new("");
    let script =
        "hostname; id -un; id -Gn; echo $HOME; umask; ulimit -s; touch ~/made; ip -o -4 addr | grep -c 10.213.0.2";
    lab.write("job.sh", &format!("#!/bin/sh\n#SBATCH --output=out --nodelist=w1\n{script}\n"));
    for partition in ["shell", "boxed"] {
        let line = format!(
            "rm -f made; mkdir -p run; cd run; umask 077; ulimit -s 4096
             sbatch -p {partition} --wait ../job.sh >/dev/null; cat out; stat -c '%U %a' ../made"
        );
        assert_eq!(lab.ann(&line).ok(), "w1\nann\nann vision\n/home/ann\n0077\n4096\n1\nann 600\n", "{partition}");
    }
    let in_image = lab.sbatch("-p boxed", "cat /data/set; echo $SITE; touch /data/x 2>/dev/null || ls /home");
    assert_eq!(in_image.ok(), "cats\nlab\nann\n");
    // A job that is not a script has a name and a home too, without the user's files.
    let plain = lab.ann("hoist job run --partition boxed busybox sh -c 'id -un; touch ~/x; ls ~'");
    assert_eq!(plain.ok(), "ann\nx\n");
}

#[test]
fn a_script_on_the_nodes_files_is_confined_to_its_allocation() {
    let lab = GpuLab::new("");
    let tool = "mkdir bin; printf '#!/bin/sh\\necho tool\\n' >bin/tool; chmod +x bin/tool
        PATH=$PWD/bin:$PATH srun tool";
    assert_eq!(lab.ann(tool).ok(), "tool\n");
    let work = lab.site.path().join("work").display().to_string();
    let script = format!(
        "ls /dev/lab*; for gpu in 0 1; do (: <{work}/gpu$gpu) 2>&1 | grep -c 'not permitted'; done | sort
         ls /home/bob 2>/dev/null || echo closed; grep CapEff /proc/self/status"
    );
    let without = lab.sbatch("", &script).ok();
    assert!(without.ends_with("1\n1\nclosed\nCapEff:\t0000000000000000\n"), "{without}");
    assert!(lab.sbatch("--gpus=1", &script).ok().starts_with("/dev/lab0\n0\n1\n"));
}

#[test]
fn steps_share_out_the_gpus_of_their_job() {
    let lab = GpuLab::new("");
    let step = "srun -n1 --gpus-per-task=1 sh -c 'touch has$CUDA_VISIBLE_DEVICES; echo $CUDA_VISIBLE_DEVICES
        until [ -e has0 ] && [ -e has1 ]; do sleep 0.1; done' &";
    let output = lab.sbatch("--ntasks=2 --gpus=2 --time=1", &format!("{step}\n{step}\nwait")).ok();
    assert_eq!(sorted(&output), ["0", "1"]);
    let too_many = lab.sbatch("--gpus=1", "srun --gres=gpu:2 true");
    assert!(too_many.code != 0 && too_many.stdout.contains("GPU"), "{too_many:?}");
}

#[test]
fn a_job_submits_watches_and_cancels_jobs_as_its_owner() {
    let lab = GpuLab::new("");
    lab.user("bob", "w1", "sbatch --hold --wrap true").ok();
    let script = "set -e
        array=$(sbatch --parsable --wait --array=1-2 --output=element.%a --wrap 'echo $((SLURM_JOB_ID > 0)) $(id -un)')
        cat element.1 element.2; sacct -XnP -j $array --format=State
        held=$(sbatch --parsable --hold --wrap true); squeue -h -t PD -o %u; scancel $held
        scontrol show job $held | grep -o 'JobState=[A-Z]*'
        scancel 1 2>/dev/null || echo refused";
    for partition in ["shell", "boxed"] {
        let output = lab.sbatch(&format!("-p {partition} -w w1"), script).ok();
        assert_eq!(output, "1 ann\n1 ann\nCOMPLETED\nCOMPLETED\nann\nJobState=CANCELLED\nrefused\n", "{partition}");
    }
    assert_eq!(lab.root("squeue -h -o '%u %T'").ok(), "bob PENDING\n");
}

#[test]
fn the_output_and_the_state_say_why_a_job_was_killed() {
    let lab = GpuLab::new("");
    let killed = lab.sbatch("--mem=32M", "/usr/bin/python3 -c 'b\"x\" * 2**28'");
    assert!(killed.code != 0 && killed.stdout.contains("out of memory"), "{killed:?}");
    // Slurm's limits are whole minutes.
    let late = lab.sbatch("\n#HOIST --time 1s", "sleep 60");
    assert!(late.code != 0 && late.stdout.contains("DUE TO TIME LIMIT"), "{late:?}");
    assert_eq!(lab.sbatch("", "exit 255").code, 255);
    assert_eq!(lab.ann("sacct -XnP -S 2020-01-01 --format=State").ok(), "OUT_OF_MEMORY\nTIMEOUT\nFAILED\n");
    assert_eq!(lab.ann("sacct -XnP -j 3 --format=ExitCode").ok(), "255:0\n");
}

#[test]
fn reports_show_the_memory_cpu_time_and_gpu_use_of_a_known_load() {
    const LOAD_MIB: f64 = 400.0;
    let lab = GpuLab::new("");
    let load = format!(
        "import time\nload = b'x' * ({LOAD_MIB} * 2**20)\nwhile time.process_time() < 2.2: pass\ntime.sleep(5)\n"
    );
    lab.write("load.py", &load);
    lab.sbatch("--mem=1G --gpus=1 -w w1", "/usr/bin/python3 load.py").ok();
    let row = lab.ann("sacct -XnP --units=M --format=MaxRSS,TotalCPU").ok();
    let (memory, cpu) = row.trim().split_once("M|").unwrap();
    let ratio = memory.parse::<f64>().unwrap() / LOAD_MIB;
    assert!((1.0..1.05).contains(&ratio) && cpu.starts_with("00:02."), "{row}");
    for command in ["seff 1", "hoist job show 1"] {
        let report = lab.ann(command).ok();
        assert!(report.contains("on w1") && report.contains("25 % busy") && report.contains("4GiB"), "{report}");
    }
    let waste = lab.root("hoist usage --waste").ok();
    assert!(waste.contains("ann") && waste.contains("75.0%"), "{waste}");
}
