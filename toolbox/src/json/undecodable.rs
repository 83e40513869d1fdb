//! Strings that are not Unicode: bytes of another encoding, or half of a surrogate pair. Other programs write them, and
//! they do no harm in a field that is not read.

/// Returns the document with U+FFFD for each invalid byte sequence and each unpaired surrogate.
pub(super) fn replaced(document: &[u8]) -> Vec<u8> {
    let mut bytes = String::from_utf8_lossy(document).into_owned().into_bytes();
    let code_unit = |bytes: &[u8], at: usize| {
        let digits = bytes.get(at..at + 6)?.strip_prefix(b"\\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let mut at = 0;
    while at < bytes.len() {
        at += match (code_unit(&bytes, at), code_unit(&bytes, at + 6)) {
            (Some(0xd800..=0xdbff), Some(0xdc00..=0xdfff)) => 12,
            (Some(0xd800..=0xdfff), _) => {
                bytes[at..at + 6].copy_from_slice(b"\\ufffd");
                6
            }
            _ if bytes[at] == b'\\' => 2,
            _ => 1,
        };
    }
    bytes
}

/// Returns the document with its non-Unicode strings emptied, and their positions among all its strings.
pub(super) fn emptied(document: &[u8]) -> (Vec<u8>, Vec<usize>) {
    let (mut kept, mut positions) = (Vec::with_capacity(document.len()), Vec::new());
    let (mut rest, mut position) = (document, 0);
    while let Some(start) = rest.iter().position(|byte| *byte == b'"') {
        let mut end = start + 1;
        while let Some(byte) = rest.get(end).filter(|byte| **byte != b'"') {
            end += if *byte == b'\\' { 2 } else { 1 };
        }
        let Some(string) = rest.get(start..=end) else { break };
        kept.extend_from_slice(&rest[..start]);
        if serde_json::from_slice::<String>(string).is_ok() {
            kept.extend_from_slice(string);
        } else {
            kept.extend_from_slice(b"\"\"");
            positions.push(position);
        }
        (rest, position) = (&rest[end + 1..], position + 1);
    }
    kept.extend_from_slice(rest);
    (kept, positions)
}
