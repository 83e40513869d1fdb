//! Fuzzes complete builds of long Dockerfiles.

use super::archives::directory;
use super::directories;

/// The maximum number of repetitions, and the maximum Dockerfile size in bytes.
const MAX_REPETITIONS: usize = 1000;
const MAX_DOCKERFILE_BYTES: usize = 256 << 10;

/// A Dockerfile with a part that is repeated: how often, the lines before, `---`, and the lines to repeat, in which `{n}`
/// is the number of the repetition and `{p}` the one before. It is built with a small stack, and when it is built again,
/// everything is cached and the image is the same.
pub fn builds(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    // ADD could fetch something from the network.
    if text.to_ascii_lowercase().contains("add") {
        return;
    }
    let Some(dockerfile) = repeated(&text) else { return };
    let place = directory();
    let Ok(first) = directories::build(place.path(), &dockerfile) else { return };
    let again = directories::build(place.path(), &dockerfile).expect("the second build should succeed");
    assert_eq!(again, directories::FuzzBuildResult { ran: 0, ..first }, "the second build differs");
}

fn repeated(text: &str) -> Option<String> {
    let (count, rest) = text.split_once('\n')?;
    let (before, part) = rest.split_once("---\n")?;
    let count = count.trim().parse::<usize>().ok()?.min(MAX_REPETITIONS);
    let mut whole = before.to_owned();
    for number in 1..=count {
        whole.push_str(&part.replace("{n}", &number.to_string()).replace("{p}", &(number - 1).to_string()));
        if whole.len() > MAX_DOCKERFILE_BYTES {
            return None;
        }
    }
    Some(whole)
}
