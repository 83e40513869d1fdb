//! Finds out why an existing file cannot be executed. The kernel returns the same error number for many causes; the
//! file itself shows which one it is.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::unix::fs::FileExt;

use rustix::fs::{Access, AtFlags, CWD, FileType, Mode, OFlags, StatVfsMountFlags};

/// The maximum length of a script's first line, as in the kernel.
const MAX_SHEBANG_BYTES: usize = 256;
/// The kernel's maximum length of a path.
const PATH_MAX: u64 = 4096;
/// The maximum number of program headers to examine; a program has about a dozen.
const MAX_PROGRAM_HEADERS: u16 = 256;

/// Explains why executing `path` failed with `errno`, if the file shows the cause. Must be called in the command's
/// environment and with its permissions, so that the message reveals nothing that the command may not read.
pub(crate) fn explain(path: &CStr, errno: i32) -> Option<String> {
    let kind = FileType::from_raw_mode(rustix::fs::stat(path).ok()?.st_mode);
    let name = path.to_string_lossy();
    if kind.is_dir() {
        return Some(format!("{name} is a directory"));
    }
    if !kind.is_file() {
        return Some(format!("{name} is not an executable file"));
    }
    match errno {
        libc::EACCES => permission(path),
        libc::ENOENT => missing(path),
        libc::ENOEXEC => format(path),
        _ => None,
    }
}

fn may_execute(path: &CStr) -> bool {
    rustix::fs::accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS).is_ok()
}

fn permission(path: &CStr) -> Option<String> {
    let name = path.to_string_lossy();
    let mounted = rustix::fs::statvfs(path).ok()?;
    if mounted.f_flag.contains(StatVfsMountFlags::NOEXEC) {
        return Some(format!("{name} is on a file system that is mounted with noexec"));
    }
    if !may_execute(path) {
        return Some(format!("{name} has no execute permission: set it with chmod +x, or with COPY --chmod=755"));
    }
    let need = ExecDependency::of(path)?;
    (!may_execute(&need.path)).then(|| format!("{name} needs {need}, which has no execute permission"))
}

/// Identifies the missing interpreter or loader when executing an existing file fails with "not found".
fn missing(path: &CStr) -> Option<String> {
    let mut path = path.to_owned();
    // A script's interpreter may itself be a script; the kernel follows no more than five.
    for _ in 0..6 {
        let need = ExecDependency::of(&path)?;
        if rustix::fs::access(&need.path, Access::EXISTS).is_err() {
            let why = match need.path.to_bytes() {
                [.., b'\r'] => ": the file has Windows line endings",
                _ if need.kind == LOADER_LABEL => ": the program was built for a system with another C library",
                _ => "",
            };
            return Some(format!("{} exists, but its {need} does not{why}", path.to_string_lossy()));
        }
        path = need.path;
    }
    None
}

/// Explains what is wrong with a file whose format the kernel does not recognise.
fn format(path: &CStr) -> Option<String> {
    let name = path.to_string_lossy();
    let head = ExecutableHeader::read(path)?;
    if let Some(machine) = head.machine() {
        let own = std::env::consts::ARCH;
        let (theirs, ours) = (architecture(machine), architecture_of(own));
        return Some(if theirs == ours {
            format!("{name} is a corrupt executable")
        } else {
            format!("{name} was built for {theirs}, but this machine is {ours}")
        });
    }
    Some(match head.bytes() {
        [] => format!("{name} is empty"),
        [0xef, 0xbb, 0xbf, b'#', b'!', ..] => {
            format!("{name} begins with a byte-order mark, which hides its \"#!\" line: save it without one")
        }
        _ => format!("{name} is neither a program nor a script that begins with \"#!\", such as #!/bin/sh"),
    })
}

const INTERPRETER_LABEL: &str = "interpreter";
const LOADER_LABEL: &str = "dynamic loader";

/// An interpreter or loader that the kernel must load to run an executable.
struct ExecDependency {
    kind: &'static str,
    path: CString,
}

impl std::fmt::Display for ExecDependency {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?}", self.kind, self.path.to_string_lossy())
    }
}

impl ExecDependency {
    fn of(path: &CStr) -> Option<Self> {
        let head = ExecutableHeader::read(path)?;
        if let Some(line) = head.bytes().strip_prefix(b"#!") {
            let line = line.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii_start();
            let word = line.split(|byte| matches!(byte, b' ' | b'\t')).next().unwrap_or_default();
            return Some(Self {
                kind: INTERPRETER_LABEL,
                path: CString::new(word).ok().filter(|word| !word.is_empty())?,
            });
        }
        Some(Self { kind: LOADER_LABEL, path: head.loader()? })
    }
}

/// The beginning of an executable file.
struct ExecutableHeader {
    file: File,
    bytes: [u8; MAX_SHEBANG_BYTES],
    length: usize,
}

impl ExecutableHeader {
    fn read(path: &CStr) -> Option<Self> {
        // The path was a regular file a moment ago. If it has been replaced by a pipe, do not wait for a writer.
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOCTTY | OFlags::CLOEXEC;
        let file = File::from(rustix::fs::openat(CWD, path, flags, Mode::empty()).ok()?);
        let mut bytes = [0; MAX_SHEBANG_BYTES];
        let length = file.read_at(&mut bytes, 0).ok()?;
        Some(Self { file, bytes, length })
    }

    fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Returns the machine number of an ELF program.
    fn machine(&self) -> Option<u16> {
        self.elf()?.u16(18)
    }

    fn elf(&self) -> Option<ElfHeader<'_>> {
        let bytes = self.bytes();
        let big = match bytes {
            [0x7f, b'E', b'L', b'F', 1 | 2, 1, ..] => false,
            [0x7f, b'E', b'L', b'F', 1 | 2, 2, ..] => true,
            _ => return None,
        };
        Some(ElfHeader { bytes, big })
    }

    /// Returns the path of the dynamic loader that an ELF program requests.
    fn loader(&self) -> Option<CString> {
        const PT_INTERP: u32 = 3;
        let elf = self.elf()?;
        let wide = elf.bytes[4] == 2;
        let (table, size, count) = if wide {
            (elf.u64(32)?, elf.u16(54)?, elf.u16(56)?)
        } else {
            (elf.u32(28)?.into(), elf.u16(42)?, elf.u16(44)?)
        };
        for index in 0..u64::from(count.min(MAX_PROGRAM_HEADERS)) {
            let mut entry = [0; 56];
            let length = if wide { 56 } else { 32 };
            let offset = table.checked_add(index * u64::from(size))?;
            self.file.read_exact_at(&mut entry[..length], offset).ok()?;
            let entry = ElfHeader { bytes: &entry, big: elf.big };
            if entry.u32(0)? != PT_INTERP {
                continue;
            }
            let (offset, length) =
                if wide { (entry.u64(8)?, entry.u64(32)?) } else { (entry.u32(4)?.into(), entry.u32(16)?.into()) };
            let mut path = vec![0; usize::try_from(length.min(PATH_MAX)).ok()?];
            self.file.read_exact_at(&mut path, offset).ok()?;
            return CStr::from_bytes_until_nul(&path).ok().map(CStr::to_owned);
        }
        None
    }
}

/// The header of an ELF file, with the file's byte order.
struct ElfHeader<'a> {
    bytes: &'a [u8],
    big: bool,
}

impl ElfHeader<'_> {
    fn at<const N: usize>(&self, offset: usize) -> Option<[u8; N]> {
        let mut bytes: [u8; N] = self.bytes.get(offset..offset + N)?.try_into().ok()?;
        if self.big {
            bytes.reverse();
        }
        Some(bytes)
    }

    fn u16(&self, offset: usize) -> Option<u16> {
        self.at(offset).map(u16::from_le_bytes)
    }

    fn u32(&self, offset: usize) -> Option<u32> {
        self.at(offset).map(u32::from_le_bytes)
    }

    fn u64(&self, offset: usize) -> Option<u64> {
        self.at(offset).map(u64::from_le_bytes)
    }
}

/// Returns the name that images use for an ELF machine.
fn architecture(machine: u16) -> String {
    let name = match machine {
        3 => "386",
        8 => "mips",
        20 | 21 => "ppc64le",
        22 => "s390x",
        40 => "arm",
        62 => "amd64",
        183 => "arm64",
        243 => "riscv64",
        258 => "loong64",
        other => return format!("another architecture (ELF machine {other})"),
    };
    name.to_owned()
}

/// Converts Rust's name for an architecture to the name that images use.
fn architecture_of(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "x86" => "386",
        other => other,
    }
}

/// Returns the beginning of Docker's error message, by which its clients recognise the cause.
pub(crate) fn docker_error_prefix(errno: i32) -> &'static str {
    match errno {
        libc::EACCES => "permission denied",
        libc::ENOEXEC => "exec format error",
        _ => "no such file or directory",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::ffi::OsStrExt;
    use std::os::unix::fs::PermissionsExt;

    fn explained(content: &[u8], mode: u32, errno: i32) -> String {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run");
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(mode)).unwrap();
        let name = CString::new(path.as_os_str().as_bytes()).unwrap();
        explain(&name, errno).unwrap_or_default().replace(path.to_str().unwrap(), "RUN")
    }

    #[test]
    fn exec_failure_message_names_the_cause() {
        let missing = |text: &str| explained(text.as_bytes(), 0o755, libc::ENOENT);
        assert_eq!(
            missing("#!/bin/sh\r\necho\r\n"),
            r#"RUN exists, but its interpreter "/bin/sh\r" does not: the file has Windows line endings"#
        );
        assert_eq!(missing("#! /no/bash -e\n"), r#"RUN exists, but its interpreter "/no/bash" does not"#);
        assert_eq!(missing("#!/bin/sh\n"), "", "all is there");
        let format = |bytes: &[u8]| explained(bytes, 0o755, libc::ENOEXEC);
        assert_eq!(format(b""), "RUN is empty");
        assert!(format(b"echo hi\n").contains("\"#!\""));
        assert!(format(b"\xef\xbb\xbf#!/bin/sh\n").contains("byte-order mark"));
        assert!(explained(b"#!/bin/sh\n", 0o644, libc::EACCES).contains("no execute permission"));
        assert_eq!(explain(c"/etc", libc::EACCES).as_deref(), Some("/etc is a directory"));
    }

    #[test]
    fn elf_architecture_and_loader_are_diagnosed() {
        let mut program = vec![0; 120];
        program[..6].copy_from_slice(&[0x7f, b'E', b'L', b'F', 2, 1]);
        program[18..20].copy_from_slice(&22_u16.to_le_bytes());
        program[32] = 64;
        program[54] = 56;
        program[56] = 1;
        // A single program header, which points to the loader's path directly after it.
        program[64] = 3;
        program[72] = 120;
        program.extend(b"/lib/no.so\0");
        program[96] = 11;
        assert!(explained(&program, 0o755, libc::ENOEXEC).starts_with("RUN was built for s390x, but this machine"));
        let said = explained(&program, 0o755, libc::ENOENT);
        assert!(said.starts_with(r#"RUN exists, but its dynamic loader "/lib/no.so" does not"#), "{said}");
        // A truncated or damaged file is not explained, and does no harm.
        for length in 0..program.len() {
            explained(&program[..length], 0o755, libc::ENOENT);
        }
        program[64..].fill(0xff);
        assert_eq!(explained(&program, 0o755, libc::ENOENT), "");
    }
}
