//! Completes a command's environment: each variable once, and always `HOME`.

use std::collections::HashMap;
use std::ffi::CString;
use std::io::Read;

use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags};

use super::ProcessPlan;

/// The maximum number of bytes read from `/etc/passwd`.
const MAX_PASSWD_BYTES: u64 = 4 << 20;

/// Returns the process's environment. If a variable occurs twice, the last one counts. If `HOME` is missing or empty,
/// it is taken from the container's own `/etc/passwd`, or else `/`. Must be called inside the container.
pub(crate) fn complete(plan: &ProcessPlan) -> Vec<CString> {
    let mut env = last_of_each(&plan.env);
    let home = env.iter().position(|variable| variable.to_bytes().starts_with(b"HOME="));
    if home.is_none_or(|index| env[index].to_bytes() == b"HOME=") {
        let text = [b"HOME=".as_slice(), home_of(plan.uid).as_deref().unwrap_or("/").as_bytes()].concat();
        // A line of a text file may contain a zero byte, in which case it does not name a directory.
        let variable = CString::new(text).unwrap_or_else(|_| c"HOME=/".to_owned());
        match home {
            Some(index) => env[index] = variable,
            None => env.push(variable),
        }
    }
    crate::rootless::adapt(&mut env);
    env
}

fn last_of_each(variables: &[CString]) -> Vec<CString> {
    let mut places: HashMap<&[u8], usize> = HashMap::new();
    let mut env: Vec<CString> = Vec::with_capacity(variables.len() + 1);
    for variable in variables {
        let name = variable.to_bytes().split(|byte| *byte == b'=').next().unwrap_or_default();
        match places.get(name) {
            Some(&place) => env[place].clone_from(variable),
            None => {
                places.insert(name, env.len());
                env.push(variable.clone());
            }
        }
    }
    env
}

/// Returns a user's home directory from the container's `/etc/passwd`.
fn home_of(uid: u32) -> Option<String> {
    // The image controls this file: a pipe must not block us, nor a link lead to one of our descriptors.
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
    let file = rustix::fs::openat2(CWD, "/etc/passwd", flags, Mode::empty(), ResolveFlags::NO_MAGICLINKS).ok()?;
    if !FileType::from_raw_mode(rustix::fs::fstat(&file).ok()?.st_mode).is_file() {
        return None;
    }
    let mut text = Vec::new();
    std::fs::File::from(file).take(MAX_PASSWD_BYTES).read_to_end(&mut text).ok()?;
    find_home(&String::from_utf8_lossy(&text), uid)
}

fn find_home(passwd: &str, uid: u32) -> Option<String> {
    let mut lines = passwd.lines().map(|line| line.split(':').collect::<Vec<_>>());
    let fields = lines.find(|fields| fields.len() >= 6 && fields[2].parse() == Ok(uid))?;
    Some(fields[5].to_owned()).filter(|home| !home.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_duplicate_variable_wins() {
        let env = ["A=1", "B=2", "A=3", "C"].map(|text| CString::new(text).unwrap());
        assert_eq!(last_of_each(&env), ["A=3", "B=2", "C"].map(|text| CString::new(text).unwrap()));
    }

    #[test]
    fn home_directory_is_looked_up_by_uid() {
        let passwd = "root:x:0:0:root:/root:/bin/sh\nbroken:x\nweb:x:33:33::/srv:/bin/false\nnone:x:5:5:::\n";
        assert_eq!(find_home(passwd, 33).as_deref(), Some("/srv"));
        assert_eq!(find_home(passwd, 5), None);
        assert_eq!(find_home(passwd, 1000), None);
    }
}
