//! Filters are tested by running them in an interpreter of the instructions that they use.

use oci_spec::runtime::{LinuxSeccompArgBuilder, LinuxSyscall, LinuxSyscallBuilder};

use super::interpret::run;
use super::*;

const RET_ALLOW: u32 = 0x7fff_0000;
const RET_EPERM: u32 = 0x0005_0001;

fn rule(names: &[&str], action: LinuxSeccompAction) -> LinuxSyscall {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    LinuxSyscallBuilder::default().names(names).action(action).build().unwrap()
}

fn profile(default: LinuxSeccompAction, rules: Vec<LinuxSyscall>) -> LinuxSeccomp {
    let mut profile = LinuxSeccomp::default();
    profile.set_default_action(default);
    profile.set_syscalls(Some(rules));
    profile.set_architectures(Some(vec![Arch::ScmpArchX86_64, Arch::ScmpArchX86]));
    profile
}

const NATIVE_AUDIT_ARCH: u32 = if cfg!(target_arch = "aarch64") { 0xc000_00b7 } else { 0xc000_003e };

fn nr(name: &str) -> u32 {
    number(name, SyscallAbi::HOST[0]).unwrap()
}

#[test]
fn every_operator_compares_all_64_bits() {
    use LinuxSeccompOperator as Op;
    let samples = [0, 1, 0xffff_ffff, 0x1_0000_0000, 0x1_0000_0001, 0x2_0000_0000, u64::MAX];
    let holds = |op: Op, arg: u64, value: u64, second: u64| match op {
        Op::ScmpCmpNe => arg != value,
        Op::ScmpCmpLt => arg < value,
        Op::ScmpCmpLe => arg <= value,
        Op::ScmpCmpEq => arg == value,
        Op::ScmpCmpGe => arg >= value,
        Op::ScmpCmpGt => arg > value,
        Op::ScmpCmpMaskedEq => arg & value == second,
    };
    let all =
        [Op::ScmpCmpNe, Op::ScmpCmpLt, Op::ScmpCmpLe, Op::ScmpCmpEq, Op::ScmpCmpGe, Op::ScmpCmpGt, Op::ScmpCmpMaskedEq];
    for op in all {
        for value in samples {
            let second = value & 0x1_0000_0001;
            let arg =
                LinuxSeccompArgBuilder::default().index(2usize).value(value).value_two(second).op(op).build().unwrap();
            let mut rule = rule(&["socket"], LinuxSeccompAction::ScmpActAllow);
            rule.set_args(Some(vec![arg]));
            let filter = compile_new(&profile(LinuxSeccompAction::ScmpActErrno, vec![rule])).unwrap();
            for sample in samples {
                let expected = if holds(op, sample, value, second) { RET_ALLOW } else { RET_EPERM };
                let args = [9, 9, sample, 9, 9, 9];
                assert_eq!(
                    run(&filter.program, NATIVE_AUDIT_ARCH, nr("socket"), args),
                    expected,
                    "{op:?} {sample:x} {value:x}"
                );
            }
        }
    }
}

#[test]
fn conditions_are_anded_across_arguments_and_ored_within_one() {
    let arg = |index: usize, value: u64| {
        LinuxSeccompArgBuilder::default().index(index).value(value).op(LinuxSeccompOperator::ScmpCmpEq).build().unwrap()
    };
    let filter = |args| {
        let mut rule = rule(&["socket"], LinuxSeccompAction::ScmpActAllow);
        rule.set_args(Some(args));
        compile_new(&profile(LinuxSeccompAction::ScmpActErrno, vec![rule])).unwrap().program
    };
    let both = filter(vec![arg(0, 1), arg(1, 2)]);
    assert_eq!(run(&both, NATIVE_AUDIT_ARCH, nr("socket"), [1, 2, 0, 0, 0, 0]), RET_ALLOW);
    assert_eq!(run(&both, NATIVE_AUDIT_ARCH, nr("socket"), [1, 3, 0, 0, 0, 0]), RET_EPERM);
    let either = filter(vec![arg(0, 1), arg(0, 2)]);
    assert_eq!(run(&either, NATIVE_AUDIT_ARCH, nr("socket"), [2, 0, 0, 0, 0, 0]), RET_ALLOW);
    assert_eq!(run(&either, NATIVE_AUDIT_ARCH, nr("socket"), [3, 0, 0, 0, 0, 0]), RET_EPERM);
}

#[test]
fn syscalls_newer_than_the_profile_return_enosys() {
    let filter = compile_new(&profile(
        LinuxSeccompAction::ScmpActErrno,
        vec![rule(&["read", "openat"], LinuxSeccompAction::ScmpActAllow)],
    ))
    .unwrap();
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, nr("read"), [0; 6]), RET_ALLOW);
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, nr("chroot").min(nr("openat") - 1), [0; 6]), RET_EPERM);
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, 4000, [0; 6]), RET_ENOSYS);
}

#[cfg(target_arch = "x86_64")]
#[test]
fn other_architectures_have_their_own_numbers_or_are_killed() {
    let filter = compile_new(&profile(
        LinuxSeccompAction::ScmpActAllow,
        vec![rule(&["mount"], LinuxSeccompAction::ScmpActErrno)],
    ))
    .unwrap();
    let x86 = SyscallAbi::X86.audit_arch();
    assert_eq!(run(&filter.program, x86, number("mount", SyscallAbi::X86).unwrap(), [0; 6]), RET_EPERM);
    assert_eq!(run(&filter.program, x86, nr("mount"), [0; 6]), RET_ALLOW);
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, X32_BIT | 1, [0; 6]), RET_KILL_PROCESS);
    assert_eq!(run(&filter.program, 0xdead, 0, [0; 6]), RET_KILL_PROCESS);
}

#[test]
fn default_profile_allows_and_denies_expected_syscalls() {
    let arch = crate::seccomp::native_arch().unwrap();
    let filter = compile_new(&crate::seccomp::docker_default(&[], arch)).unwrap();
    let ask = |name: &str, args| run(&filter.program, NATIVE_AUDIT_ARCH, nr(name), args);
    for allowed in ["read", "openat", "execve", "futex", "clone", "wait4"] {
        assert_eq!(ask(allowed, [0; 6]), RET_ALLOW, "{allowed}");
    }
    for forbidden in ["mount", "reboot", "init_module", "kexec_load", "setns", "bpf"] {
        assert_eq!(ask(forbidden, [0; 6]), RET_EPERM, "{forbidden}");
    }
    assert_eq!(ask("clone3", [0; 6]), RET_ENOSYS);
    let namespaces = libc::CLONE_NEWUSER as u64;
    assert_eq!(ask("clone", [namespaces, 0, 0, 0, 0, 0]), RET_EPERM);
    assert_eq!(ask("socket", [1, 0, 0, 0, 0, 0]), RET_ALLOW);
    assert_eq!(ask("socket", [38, 0, 0, 0, 0, 0]), RET_EPERM);
    let admin = crate::seccomp::docker_default(&[oci_spec::runtime::Capability::SysAdmin], arch);
    let filter = compile_new(&admin).unwrap();
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, nr("mount"), [0; 6]), RET_ALLOW);
    assert_eq!(run(&filter.program, NATIVE_AUDIT_ARCH, nr("clone3"), [0; 6]), RET_ALLOW);
}

#[test]
fn invalid_seccomp_profiles_are_rejected() {
    let mut bad = rule(&["read"], LinuxSeccompAction::ScmpActAllow);
    bad.set_errno_ret(Some(3));
    let error = compile_new(&profile(LinuxSeccompAction::ScmpActErrno, vec![bad])).unwrap_err();
    assert_eq!(error, SeccompError::NoErrno(LinuxSeccompAction::ScmpActAllow));
    let notify = rule(&["read"], LinuxSeccompAction::ScmpActNotify);
    let error = compile_new(&profile(LinuxSeccompAction::ScmpActErrno, vec![notify])).unwrap_err();
    assert_eq!(error, SeccompError::NoListener);
    let empty = rule(&[], LinuxSeccompAction::ScmpActAllow);
    assert_eq!(
        compile_new(&profile(LinuxSeccompAction::ScmpActErrno, vec![empty])).unwrap_err(),
        SeccompError::NoNames
    );
}

#[test]
fn init_gets_its_own_filter_only_if_the_profile_would_break_it() {
    let has_own = |name: &str, action: LinuxSeccompAction| {
        let denying = profile(LinuxSeccompAction::ScmpActAllow, vec![rule(&[name], action)]);
        compile(&denying).unwrap().init_program.is_some()
    };

    assert!(has_own("wait4", LinuxSeccompAction::ScmpActErrno));
    assert!(has_own("execveat", LinuxSeccompAction::ScmpActKillProcess));
    assert!(!has_own("execveat", LinuxSeccompAction::ScmpActErrno));
    assert!(!has_own("mkdirat", LinuxSeccompAction::ScmpActKillProcess));
}
