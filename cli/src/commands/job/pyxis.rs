//! Converts the pyxis options that Slurm scripts use to specify their container.

/// Converts an image's name from the format `REGISTRY#IMAGE:TAG`. Files of enroot are not supported.
///
/// # Errors
/// Returns an error if the image is an enroot file.
pub fn image(text: &str) -> Result<String, String> {
    if text.starts_with(['/', '.']) || text.ends_with(".sqsh") {
        return Err(format!("--container-image={text} is not supported: enroot files cannot be used; name an image"));
    }
    let text = text.strip_prefix("docker://").unwrap_or(text);
    Ok(text.replacen('#', "/", 1))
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
        assert_eq!(image("nvcr.io#nvidia/x:1").unwrap(), "nvcr.io/nvidia/x:1");
        assert!(image("./x.sqsh").is_err());
        assert_eq!(mount("/a").unwrap(), "type=bind,\"src=/a\",\"dst=/a\"");
        assert_eq!(mount("/b:/c:ro+rbind").unwrap(), "type=bind,\"src=/b\",\"dst=/c\",readonly");
        assert!(mount("/b:/c:x-create=dir").unwrap().ends_with(",bind-create-src"));
        assert!(mount("/b:/c:size=1").is_err());
    }
}
