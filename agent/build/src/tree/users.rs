//! Looks up the names in `--chown` and `USER` in the tree's own passwd and group files.

use std::path::Path;

use super::root::ConfinedRoot;
use crate::BuildError;

/// Finds `user[:group]`, each given by name or number. The group defaults to the user's primary one, or to the same
/// number if the user is a number. `asked` is the flag or instruction, for errors.
///
/// # Errors
/// If the files do not contain a name.
pub(crate) fn find_owner(root: &ConfinedRoot, asked: &str, text: &str) -> Result<(u32, u32), BuildError> {
    let read = |path: &str| -> Result<String, BuildError> {
        let bytes = root.read(Path::new(path)).map_err(|error| BuildError::io("read", path, error))?;
        Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
    };
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    let (uid, first) = match user.parse::<u32>() {
        Ok(number) => (number, number),
        Err(_) if user.is_empty() => (0, 0),
        Err(_) => numbers(&read("/etc/passwd")?, user)
            .and_then(|(uid, rest)| Some((uid, rest.first()?.parse().ok()?)))
            .ok_or_else(|| unknown(asked, "user", user, "/etc/passwd"))?,
    };
    let gid = match group.parse::<u32>() {
        Ok(number) => number,
        Err(_) if group.is_empty() => first,
        Err(_) => numbers(&read("/etc/group")?, group)
            .map(|(gid, _)| gid)
            .ok_or_else(|| unknown(asked, "group", group, "/etc/group"))?,
    };
    Ok((uid, gid))
}

/// Returns the number in a line of passwd or group, and the fields after it.
fn numbers(text: &str, name: &str) -> Option<(u32, Vec<String>)> {
    text.lines().find_map(|line| {
        let mut fields = line.split(':');
        if fields.next()? != name {
            return None;
        }
        let number = fields.nth(1)?.parse().ok()?;
        Some((number, fields.map(str::to_owned).collect()))
    })
}

fn unknown(asked: &str, what: &str, name: &str, file: &str) -> BuildError {
    BuildError::NotFound(format!(
        "{asked}: the image's {file} has no {what} {name:?}; use a numeric ID, or create it first"
    ))
}
