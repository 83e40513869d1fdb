//! The caller's account, and the files that define it in the container.

use std::path::{Path, PathBuf};

use nix::unistd::{Group, User, getgroups};

use super::mount_points::find;

/// The account of the calling user.
#[derive(Debug, Clone)]
pub(crate) struct CallerAccount {
    pub name: String,
    pub user: u32,
    pub group: u32,
    pub home: PathBuf,
    shell: PathBuf,
}

impl CallerAccount {
    /// Returns the caller's account. If it cannot be looked up, as on nodes that cannot reach the directory service,
    /// uses environment variables instead. The first process of a container may appear to be root, but the account is
    /// the caller's.
    pub fn of_caller(inside: bool) -> CallerAccount {
        let (user, group) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
        let outer = |file, id| if inside { outer(file, id) } else { id };
        let (user, group) = (outer("uid_map", user), outer("gid_map", group));
        let variable = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        match User::from_uid(user.into()) {
            Ok(Some(found)) => CallerAccount { name: found.name, user, group, home: found.dir, shell: found.shell },
            _ => CallerAccount {
                name: variable("USER").and_then(|name| name.into_string().ok()).unwrap_or_else(|| user.to_string()),
                user,
                group,
                home: variable("HOME").map_or_else(|| "/".into(), PathBuf::from),
                shell: "/bin/sh".into(),
            },
        }
    }

    /// Returns the image's `/etc/passwd` with an entry for the caller and this home directory.
    pub fn passwd(&self, image: &Path, home: &Path) -> Vec<u8> {
        let own =
            format!("{}:x:{}:{}::{}:{}\n", self.name, self.user, self.group, home.display(), self.shell.display());
        let is_other = |fields: &[&str]| fields[0] != self.name && fields.get(2) != Some(&&*self.user.to_string());
        with(&read(image, "/etc/passwd"), is_other, &own)
    }

    /// Returns the image's `/etc/group` with the caller's groups in it.
    pub fn groups(&self, image: &Path) -> Vec<u8> {
        let mut groups = vec![self.group];
        groups.extend(getgroups().unwrap_or_default().into_iter().map(|group| group.as_raw()));
        groups.sort();
        groups.dedup();
        let named = groups.iter().filter_map(|id| Group::from_gid((*id).into()).ok().flatten());
        let named: Vec<(String, u32)> = named.map(|group| (group.name, group.gid.as_raw())).collect();
        let own: String = named.iter().map(|(name, id)| format!("{name}:x:{id}:{}\n", self.name)).collect();
        let is_other = |fields: &[&str]| {
            named.iter().all(|(name, id)| fields[0] != name && fields.get(2) != Some(&&*id.to_string()))
        };
        with(&read(image, "/etc/group"), is_other, &own)
    }
}

/// Returns the number that an ID has outside of this user namespace.
fn outer(file: &str, id: u32) -> u32 {
    let text = std::fs::read_to_string(format!("/proc/self/{file}")).unwrap_or_default();
    let ranges = text.lines().filter_map(|line| {
        let mut numbers = line.split_whitespace().map(str::parse::<u32>);
        Some((numbers.next()?.ok()?, numbers.next()?.ok()?, numbers.next()?.ok()?))
    });
    let mut ranges = ranges.filter(|(inner, _, count)| (*inner..inner.saturating_add(*count)).contains(&id));
    ranges.next().map_or(id, |(inner, outer, _)| outer + (id - inner))
}

fn read(image: &Path, path: &str) -> String {
    let found = find(image, Path::new(path)).ok().filter(|found| found.missing.as_os_str().is_empty());
    found.and_then(|found| std::fs::read_to_string(image.join(found.existing)).ok()).unwrap_or_default()
}

/// Returns the lines for which `keep` holds, and then `own`.
fn with(text: &str, keep: impl Fn(&[&str]) -> bool, own: &str) -> Vec<u8> {
    let kept = text.lines().filter(|line| keep(&line.split(':').collect::<Vec<_>>()));
    let mut text: String = kept.map(|line| format!("{line}\n")).collect();
    text.push_str(own);
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caller_entry_replaces_entries_with_same_name_or_id() {
        let image = tempfile::tempdir().unwrap();
        std::fs::create_dir(image.path().join("etc")).unwrap();
        std::fs::write(image.path().join("etc/passwd"), "root:x:0:0::/root:/bin/sh\nme:x:5:5::/:\nyou:x:1000:5::/:\n")
            .unwrap();
        let account =
            CallerAccount { name: "me".into(), user: 1000, group: 100, home: "/h".into(), shell: "/bin/bash".into() };
        let text = String::from_utf8(account.passwd(image.path(), Path::new("/home/me"))).unwrap();
        assert_eq!(text, "root:x:0:0::/root:/bin/sh\nme:x:1000:100::/home/me:/bin/bash\n");
    }
}
