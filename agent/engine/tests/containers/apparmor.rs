//! Rules of the default AppArmor profile. These tests need a kernel with AppArmor.

use std::process::Command;

use hoist_engine::{ContainerRemoveOptions, WaitCondition};
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketType};
use rustix::process::{Pid, Signal, kill_process};

use crate::support::{machine, spec};

/// Runs `work` on a thread that is confined by a profile.
fn confined<T: Send>(profile: &str, work: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            std::fs::write("/proc/thread-self/attr/current", format!("changeprofile {profile}")).unwrap();
            work()
        });
        thread.join().unwrap()
    })
}

/// The thread has no seccomp filter, so only the profile can refuse the socket.
pub fn apparmor_denies_crypto_sockets() {
    machine(|m| async move {
        let engine = m.engine().await;
        let profile = engine.apparmor_profile().await.unwrap();
        let open = |family, kind| confined(profile, || rustix::net::socket(family, kind, None).map(drop));
        assert_eq!(open(AddressFamily::from_raw(libc::AF_ALG as u16), SocketType::SEQPACKET), Err(Errno::ACCESS));
        assert_eq!(open(AddressFamily::INET, SocketType::STREAM), Ok(()));
        engine.close().await;
    });
}

pub fn apparmor_allows_signals_from_runtimes() {
    machine(|m| async move {
        let engine = m.engine().await;
        for (profile, expected) in [("runc", Ok(())), ("crun", Ok(())), ("hoist-test-other", Err(Errno::ACCESS))] {
            let file = m.root().join(profile);
            std::fs::write(&file, format!("profile {profile} {{ capability, file, signal, }}\n")).unwrap();
            // This fails, and changes nothing, if the distribution has loaded a profile with that name.
            Command::new("/usr/sbin/apparmor_parser").args(["--add", "--skip-cache"]).arg(&file).status().unwrap();
            let id = engine.create(spec("sleep 1000")).await.unwrap().id;
            engine.start(id.as_str()).await.unwrap();
            let pid = Pid::from_raw(engine.inspect(id.as_str()).await.unwrap().state.pid.unwrap()).unwrap();
            assert_eq!(confined(profile, || kill_process(pid, Signal::KILL)), expected, "{profile}");
            if expected.is_ok() {
                assert_eq!(engine.wait(id.as_str(), WaitCondition::NotRunning).await.unwrap().exit_code, 137);
            }
            engine.remove(id.as_str(), ContainerRemoveOptions { force: true, volumes: true }).await.unwrap();
        }
        engine.close().await;
    });
}
