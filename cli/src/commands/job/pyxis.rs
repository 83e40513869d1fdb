//! Converts the pyxis options that Slurm scripts use to specify their container.

/// Converts an image's name from the format `REGISTRY#IMAGE:TAG`. The path of a file stays as it is.
pub fn image(text: &str) -> String {
    if text.starts_with(['/', '.']) {
        return text.to_owned();
    }
    text.strip_prefix("docker://").unwrap_or(text).replacen('#', "/", 1)
}

/// Converts `SRC`, `SRC:DST` or `SRC:DST:ro+rbind` to a value of `--mount`. The source must exist, unless a flag says
/// otherwise.
///
/// # Errors
/// Returns an error for unknown flags.
pub fn mount(text: &str) -> Result<String, String> {
    let mut parts = text.splitn(3, ':');
    let source = parts.next().unwrap_or_default();
    let target = parts.next().unwrap_or(source);
    let flags = parts.next().unwrap_or_default();
    // Quotes and commas are special characters in the value of `--mount`.
    let field = |name: &str, value: &str| format!("\"{name}={}\"", value.replace('"', "\"\""));
    let mut mount = format!("type=bind,{},{}", field("src", source), field("dst", target));
    for flag in flags.split('+').filter(|flag| !flag.is_empty()) {
        match flag {
            "ro" => mount.push_str(",readonly"),
            "x-create=dir" | "x-create=auto" => mount.push_str(",bind-create-src"),
            "rw" | "rbind" | "bind" | "private" | "rprivate" | "nosuid" | "nodev" => {}
            other => return Err(format!("--container-mounts={text}: the flag {other} is not supported")),
        }
    }
    Ok(mount)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_and_mounts_are_converted() {
        assert_eq!(image("nvcr.io#nvidia/x:1"), "nvcr.io/nvidia/x:1");
        assert_eq!(image("./x#1.sqsh"), "./x#1.sqsh");
        assert_eq!(mount("/a").unwrap(), "type=bind,\"src=/a\",\"dst=/a\"");
        assert_eq!(mount("/b:/c:ro+rbind").unwrap(), "type=bind,\"src=/b\",\"dst=/c\",readonly");
        assert!(mount("/b:/c:x-create=dir").unwrap().ends_with(",bind-create-src"));
        assert!(mount("/b:/c:size=1").is_err());
    }
}
