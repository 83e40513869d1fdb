//! What servers may take the path of a request for.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

const SEPARATORS: [char; 2] = ['/', '\\'];

/// How a path relates to that of a route.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathMatch {
    No,
    /// For some servers, such as those that ignore case.
    Possible,
    /// Once it is decoded. This chooses the route.
    Decoded,
    /// Byte for byte, and so for every server.
    Certain,
}

pub(crate) struct RequestPath<'a> {
    raw: &'a str,
    decoded: Cow<'a, str>,
    /// Further forms that servers derive from it; none for most paths.
    readings: Vec<String>,
    /// Whether some server may find `..` in it, and so end up anywhere.
    may_climb: bool,
}

impl<'a> RequestPath<'a> {
    /// Returns `None` for a path with `.` or `..`, which clients resolve before they send it.
    pub fn parse(raw: &'a str) -> Option<Self> {
        let decoded = decode(raw);
        if !raw.starts_with('/') || segments(&decoded).any(|segment| segment == "." || segment == "..") {
            return None;
        }

        let is_plain = !raw.starts_with("//") && !raw.contains(['%', ';', '\\']);
        let readings = if is_plain { Vec::new() } else { readings(raw) };
        let may_climb =
            readings.iter().flat_map(|reading| segments(reading)).any(|segment| without_padding(segment) == "..");
        Some(Self { raw, decoded, readings, may_climb })
    }

    pub fn compare(&self, prefix: &str) -> PathMatch {
        let mut own = segments(&self.decoded);
        let is_below = prefix.split('/').skip(1).all(|wanted| own.next() == Some(wanted));
        let is_certain = prefix.is_empty() || !self.may_climb && strip(self.raw, prefix).is_some();
        if is_below {
            return if is_certain { PathMatch::Certain } else { PathMatch::Decoded };
        }

        let mut forms = self.readings.iter().map(String::as_str).chain([self.raw]);
        let is_possible = self.may_climb || forms.any(|form| is_loosely_below(form, prefix));
        if is_possible { PathMatch::Possible } else { PathMatch::No }
    }
}

/// Returns a path without a route's prefix; `None` unless the client has spelled that plainly.
pub(crate) fn strip<'a>(raw: &'a str, prefix: &str) -> Option<&'a str> {
    match raw.strip_prefix(prefix)? {
        "" => Some("/"),
        rest => rest.starts_with('/').then_some(rest),
    }
}

fn decode(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

fn before<'a>(text: &'a str, ends: &[char]) -> &'a str {
    text.split(ends).next().unwrap_or_default()
}

fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split(SEPARATORS).map(|segment| before(segment, &[';'])).filter(|segment| !segment.is_empty())
}

fn readings(raw: &str) -> Vec<String> {
    // Java's servers remove parameters before they decode.
    let without_parameters = raw.split('/').map(|segment| before(segment, &[';'])).collect::<Vec<_>>().join("/");
    // A parser of URLs takes what follows two slashes for a host.
    let without_host = raw[1..]
        .strip_prefix(SEPARATORS)
        .and_then(|rest| Some(rest.trim_start_matches(SEPARATORS).split_once(SEPARATORS)?.1));

    let mut readings = Vec::new();
    for form in [raw, &without_parameters].into_iter().chain(without_host) {
        // A task may have a proxy of its own, which decodes too.
        let once = decode(form).into_owned();
        readings.push(decode(&once).into_owned());
        readings.push(once);
    }
    readings
}

/// Removes what servers trim from a segment, or take for the end of the path.
fn without_padding(segment: &str) -> &str {
    let is_padding =
        |letter: char| letter.is_whitespace() || letter.is_control() || matches!(letter, '\u{feff}' | '\u{fffd}');
    before(segment, &['\0', '?', '#']).trim_matches(is_padding)
}

fn is_loosely_below(path: &str, prefix: &str) -> bool {
    let mut own = loose_segments(path);
    loose_segments(prefix).all(|wanted| own.next().is_some_and(|found| without_case(found).eq(without_case(wanted))))
}

fn loose_segments(path: &str) -> impl Iterator<Item = &str> {
    segments(path).map(|segment| without_padding(segment).trim_end_matches('.')).filter(|segment| !segment.is_empty())
}

/// Goes both ways, because some letters such as `ſ` only become ASCII in one of them.
fn without_case(text: &str) -> impl Iterator<Item = char> {
    text.chars().flat_map(char::to_uppercase).filter_map(|letter| letter.to_lowercase().next())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn compare(raw: &str) -> Option<PathMatch> {
        RequestPath::parse(raw).map(|path| path.compare("/admin"))
    }

    #[test]
    fn every_spelling_of_a_path_finds_its_route() {
        let possible = ["/Admin", "/adm%C4%B1n", "/%2561dmin", "/admin.", "/admin%20", "/admin%00x", "//x/admin"];
        for (expected, paths) in [
            (Some(PathMatch::Certain), &["/admin", "/admin/", "/admin/a%2Fb"][..]),
            (Some(PathMatch::Decoded), &["//admin/x", "/%61dmin", "/admin%2Fx", "/admin;a=b/x", "/\\admin"]),
            (Some(PathMatch::Possible), &possible),
            (Some(PathMatch::Possible), &["/;x%2Fy/admin", "/x/%252e%252e/admin", "/x/..%20/admin"]),
            (Some(PathMatch::No), &["/", "/administrator", "/x/admin", "/admin.css", "/a%2Fb/admin"]),
            (None, &["/x/../admin", "/./admin", "/x/%2e%2e/admin", "/x/..;/admin", "*"]),
        ] {
            for raw in paths {
                assert_eq!(compare(raw), expected, "{raw}");
            }
        }
    }

    #[test]
    fn only_a_plain_prefix_is_stripped() {
        let stripped = ["/api", "/api/a%20b", "/api%2Fx"].map(|raw| strip(raw, "/api"));
        assert_eq!(stripped, [Some("/"), Some("/a%20b"), None]);
    }

    /// Returns whether a server with these habits ends up below `/admin`.
    fn serves_admin(raw: &str, decodings: usize, [parameters, backslashes, any_case, trims]: [bool; 4]) -> bool {
        let mut path = raw.to_owned();
        if parameters {
            path = path.split('/').map(|segment| segment.split(';').next().unwrap()).collect::<Vec<_>>().join("/");
        }
        for _ in 0..decodings {
            path = decode(&path).into_owned();
        }
        if backslashes {
            path = path.replace('\\', "/");
        }
        if any_case {
            path = path.to_lowercase();
        }

        let mut resolved = Vec::new();
        for segment in path.split('/') {
            match if trims { segment.trim() } else { segment } {
                "" | "." => {}
                ".." => drop(resolved.pop()),
                name => resolved.push(name),
            }
        }
        resolved.first() == Some(&"admin")
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(5000))]

        #[test]
        fn no_server_reads_a_path_in_a_way_that_the_proxy_has_ruled_out(
            raw in r"/(/|/|/|admin|admin|ADMIN|%61dmin|%2541dmin|x|\.|\.\.|%2e|%252e%252e|%2f|%252f|\\|%5c|;|%3b|%20|%|é){0,7}",
            decodings in 0..3_usize,
            habits: [bool; 4],
        ) {
            let impossible = if serves_admin(&raw, decodings, habits) { PathMatch::No } else { PathMatch::Certain };
            prop_assert_ne!(compare(&raw), Some(impossible));
        }
    }
}
