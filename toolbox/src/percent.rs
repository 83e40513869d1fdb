/// Percent-encodes a text for a URL, except for letters, digits and the characters in `plain`.
pub fn percent_encode(text: &str, plain: &[u8]) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || plain.contains(&byte);
    let mut out = String::with_capacity(text.len());
    for byte in text.bytes() {
        match is_plain(byte) {
            true => out.push(char::from(byte)),
            false => out.push_str(percent_encoding::percent_encode_byte(byte)),
        }
    }
    out
}

/// The characters that never need to be encoded, besides letters and digits (RFC 3986, "Unreserved Characters").
pub const URL_UNRESERVED: &[u8] = b"-._~";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_characters_are_percent_encoded_byte_by_byte() {
        assert_eq!(percent_encode("a b&n=1#é/-._~", URL_UNRESERVED), "a%20b%26n%3D1%23%C3%A9%2F-._~");
        assert_eq!(percent_encode("a/b:c", b"/"), "a/b%3Ac");
    }
}
