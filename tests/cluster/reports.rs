//! A test that fails says why.

use std::{fs, process::Command, thread, time::Duration};

use crate::support::{lab::TestLab, logs, observed, run, wait};

#[test]
fn wait_that_times_out_reports_its_commands_and_values() {
    let probe = || run(Command::new("expr").args(["40", "+", "2"])).stdout == observed("other");

    let report = wait::poll(Duration::ZERO, probe).unwrap_err().to_string();

    assert_eq!(report, "its last attempt saw:\n$ expr [\"40\", \"+\", \"2\"]\n42\n(exit code 0)\n\"other\"");
}

#[test]
fn failed_lab_keeps_the_whole_debug_log_of_each_machine() {
    let name = format!("failing-{}", std::process::id());
    let test = thread::Builder::new().name(name.clone()).spawn(|| {
        let _lab = TestLab::up(&["--managers", "1", "--workers", "1"]);
        std::panic::resume_unwind(Box::new("the intended failure"));
    });
    assert!(test.unwrap().join().is_err());

    let directory = logs::directory_of(&name);
    for machine in ["m1", "w1"] {
        let log = fs::read_to_string(directory.join(format!("{machine}.log"))).unwrap();
        assert!(log.contains("the daemon is ready") && log.contains(" DEBUG "), "{log}");
    }
    fs::remove_dir_all(directory).unwrap();
}
