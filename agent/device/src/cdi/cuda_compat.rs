//! Whether an image's CUDA fits the host's driver, and whether its compatibility libraries can make up for an old one.

use serde::Deserialize;

use super::ImageFileLookup;

/// Linkers put notes right after the headers, so the rest of a large library need not be read.
const NOTE_SEARCH_BYTES: u64 = 64 << 10;
/// The owner of the ELF note `.note.cuda.fwd_compatibility`, with its padding. A JSON object follows.
const NOTE_OWNER: &[u8] = b"NVIDIA Corporation\0\0";
/// Major versions of CUDA, each with the first branch of the driver that runs its programs.
const FIRST_BRANCHES: [(u32, u32); 3] = [(13, 580), (12, 525), (11, 450)];

#[derive(Deserialize)]
struct CompatibilityNote {
    /// The branches of the kernel's driver that the library works with.
    #[serde(alias = "Driver")]
    driver: Vec<u32>,
}

fn major(version: &str) -> Option<u32> {
    version.split('.').next()?.parse().ok()
}

/// Returns whether the image's CUDA libraries are of a newer branch than the host's driver, and work with that driver.
/// Older libraries do not say which drivers they work with.
pub(super) fn is_preferred(image: &dyn ImageFileLookup, dir: &str, driver: &str) -> bool {
    let names = image.names(dir);
    let newest = names.iter().filter_map(|name| Some((major(name.strip_prefix("libcuda.so.")?)?, name))).max();
    let Some(((branch, name), of_host)) = newest.zip(major(driver)) else { return false };

    let note = || find_note(&image.read_start(&format!("{dir}/{name}"), NOTE_SEARCH_BYTES)?);
    branch > of_host && note().is_none_or(|note| note.driver.contains(&of_host))
}

fn find_note(library: &[u8]) -> Option<CompatibilityNote> {
    let mut contents = (0..library.len()).filter_map(|at| library[at..].strip_prefix(NOTE_OWNER));
    contents.find_map(|content| serde_json::Deserializer::from_slice(content).into_iter().next()?.ok())
}

/// Describes the problem if `NVIDIA_REQUIRE_CUDA` names a major version of CUDA that the driver cannot run.
pub(crate) fn unmet_requirement(env: &[String], driver: &str) -> Option<String> {
    let value = |name: &str| env.iter().rev().find_map(|variable| variable.strip_prefix(name)?.strip_prefix('='));
    if value("NVIDIA_DISABLE_REQUIRE").and_then(hoist_toolbox::parse_bool) == Some(true) {
        return None;
    }

    let required = value("NVIDIA_REQUIRE_CUDA")?.split([' ', ',']).find_map(|term| term.strip_prefix("cuda>="))?;
    let (_, first) = FIRST_BRANCHES.into_iter().find(|(cuda, _)| major(required) >= Some(*cuda))?;
    (major(driver)? < first).then(|| {
        format!(
            "the image requires CUDA {required}, which NVIDIA's driver {driver} cannot run; install driver {first} or \
             later, or use an image with an older CUDA"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct ImageWithNote;

    impl ImageFileLookup for ImageWithNote {
        fn is_dir(&self, _: &str) -> bool {
            true
        }

        fn names(&self, _: &str) -> Vec<String> {
            vec!["libcuda.so.1".into(), "libcuda.so.575.57.08".into()]
        }

        fn read_start(&self, _: &str, _: u64) -> Option<Vec<u8>> {
            Some([b"\x7fELF", NOTE_OWNER, b"{\"format\":1,\"driver\":[535,550,575]}\0\x01"].concat())
        }
    }

    #[test]
    fn compatibility_libraries_are_only_used_with_the_branches_that_they_list() {
        let drivers = ["535.2", "545.1", "550.127.05", "575.1", "580.1"];
        let used = drivers.map(|driver| is_preferred(&ImageWithNote, "/compat", driver));
        assert_eq!(used, [true, false, true, false, false]);
    }

    #[test]
    fn only_a_newer_major_version_of_cuda_is_reported() {
        let mut env = vec!["NVIDIA_REQUIRE_CUDA=cuda>=12.4 brand=tesla,driver>=470,driver<471".to_owned()];
        assert_eq!(unmet_requirement(&env, "535.1"), None);
        assert!(unmet_requirement(&env, "515.1").unwrap().contains("install driver 525"));

        env.push("NVIDIA_DISABLE_REQUIRE=1".to_owned());
        assert_eq!(unmet_requirement(&env, "515.1"), None);
    }
}
