//! Fuzzes complete builds of long Dockerfiles.

use super::archives::directory;
use super::directories;

/// The maximum number of repetitions, and the maximum Dockerfile size in bytes.
const MAX_REPETITIONS: usize = 1000;
const MAX_DOCKERFILE_BYTES: usize = 256 << 10;

/// Fuzzes a Dockerfile with a repeated part. The input has the repeat count, the leading lines, `---`, and the lines to
/// repeat, in which `{n}` is the repetition's number and `{p}` the previous number. The Dockerfile is built with a
/// small stack; a second build must be fully cached and produce the same image.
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
