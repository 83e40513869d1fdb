//! Credentials in requests, and `POST /auth`.

use axum::{
    Json,
    http::{HeaderMap, StatusCode},
};
use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use hoist_image::RegistryCredentials;
use hoist_proto::spec::RegistryAuth;

use crate::{
    body::{self, JsonBody},
    dto::{image::AuthConfig, system::AuthResponse},
    error::ApiError,
};

/// The header that carries credentials for one registry.
pub const REGISTRY_AUTH_HEADER: &str = "x-registry-auth";

const LENIENT_BASE64_CONFIG: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
const LENIENT_BASE64_URL_SAFE: GeneralPurpose = GeneralPurpose::new(&alphabet::URL_SAFE, LENIENT_BASE64_CONFIG);
const LENIENT_BASE64_STANDARD: GeneralPurpose = GeneralPurpose::new(&alphabet::STANDARD, LENIENT_BASE64_CONFIG);

/// Returns the credentials of a request, or `None` if it has none.
///
/// # Errors
/// 400 for a header that cannot be parsed.
pub fn from_headers(headers: &HeaderMap) -> Result<Option<RegistryCredentials>, ApiError> {
    match headers.get(REGISTRY_AUTH_HEADER).map(|value| value.to_str()) {
        None => Ok(None),
        Some(Ok(text)) => decode(text),
        Some(Err(_)) => Err(ApiError::bad_request("invalid X-Registry-Auth header: it is not ASCII")),
    }
}

/// Returns the credentials of a request that also works without them. Like dockerd, ignores a header that cannot be
/// parsed.
pub fn from_headers_lenient(headers: &HeaderMap) -> Option<RegistryCredentials> {
    from_headers(headers).unwrap_or_else(|error| {
        tracing::debug!(error = error.message, "ignoring the credentials of a request");
        None
    })
}

/// Returns the credentials in a request's body, where old clients send them.
pub fn from_body(body: &[u8]) -> Option<RegistryCredentials> {
    auth(body::parse(body).ok()?).ok().flatten()
}

/// Returns the header unchanged if it contains credentials, so that they can be passed to the nodes that need them.
///
/// # Errors
/// 400 for a header that cannot be parsed.
pub fn raw_registry_auth(headers: &HeaderMap) -> Result<Option<RegistryAuth>, ApiError> {
    let given = from_headers(headers)?.is_some();
    let text = headers.get(REGISTRY_AUTH_HEADER).and_then(|value| value.to_str().ok()).filter(|_| given);
    Ok(text.map(|text| RegistryAuth(text.to_owned())))
}

/// Decodes credentials as sent in the header: base64 of JSON.
///
/// # Errors
/// 400 if the text is not base64-encoded JSON.
pub fn decode(text: &str) -> Result<Option<RegistryCredentials>, ApiError> {
    let fail = |why: &str| ApiError::bad_request(format!("invalid X-Registry-Auth header: {why}"));
    // Old clients send `null`, which would also be valid base64.
    if matches!(text.trim(), "" | "null") {
        return Ok(None);
    }
    let bytes = decode_base64(text).ok_or_else(|| fail("it must be a valid base64url-encoded string"))?;
    if bytes.is_empty() {
        return Ok(None);
    }
    let config: AuthConfig = body::parse(&bytes).map_err(|_| fail("it does not contain JSON"))?;
    auth(config)
}

/// Decodes base64 of either alphabet, padded or not.
pub fn decode_base64(text: &str) -> Option<Vec<u8>> {
    LENIENT_BASE64_URL_SAFE.decode(text.trim()).or_else(|_| LENIENT_BASE64_STANDARD.decode(text.trim())).ok()
}

fn auth(config: AuthConfig) -> Result<Option<RegistryCredentials>, ApiError> {
    let (mut username, mut password) = (config.username, config.password);
    if username.is_empty() && !config.auth.is_empty() {
        let pair = LENIENT_BASE64_STANDARD.decode(&config.auth).ok().and_then(|bytes| String::from_utf8(bytes).ok());
        let pair = pair.as_deref().and_then(|pair| pair.split_once(':'));
        let (user, word) =
            pair.ok_or_else(|| ApiError::bad_request("invalid credentials: auth is not base64 of user:password"))?;
        (username, password) = (user.to_owned(), word.trim_end_matches('\0').to_owned());
    }
    let some = |text: String| Some(text).filter(|text| !text.is_empty());
    let auth = RegistryCredentials {
        username,
        password,
        identity_token: some(config.identitytoken),
        registry_token: some(config.registrytoken),
    };
    Ok(Some(auth).filter(|auth| *auth != RegistryCredentials::default()))
}

/// `POST /auth`: checks credentials at their registry.
pub async fn check(
    axum::extract::State(state): axum::extract::State<crate::ApiState>,
    JsonBody(config): JsonBody<AuthConfig>,
) -> Result<Json<AuthResponse>, ApiError> {
    let registry = match config.serveraddress.as_str() {
        "" | super::info::DOCKER_INDEX_SERVER => "docker.io".to_owned(),
        address => address
            .trim_start_matches("https://")
            .trim_start_matches("http://")
            .split('/')
            .next()
            .unwrap_or_default()
            .to_owned(),
    };
    let auth = auth(config)?.ok_or_else(|| ApiError::new(StatusCode::UNAUTHORIZED, "no credentials were provided"))?;
    // The client stores the token instead of the password.
    let token = state.engine.images().check_login(&registry, auth).await?;
    Ok(Json(AuthResponse { status: "Login Succeeded".to_owned(), identity_token: token.unwrap_or_default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_decode_in_both_base64_alphabets_and_forms() {
        let json = r#"{"username":"a","password":"b?>"}"#;
        for text in [
            LENIENT_BASE64_URL_SAFE.encode(json),
            LENIENT_BASE64_STANDARD.encode(json),
            LENIENT_BASE64_URL_SAFE.encode(json).replace('=', ""),
        ] {
            let auth = decode(&text).unwrap().unwrap();
            assert_eq!((auth.username.as_str(), auth.password.as_str()), ("a", "b?>"));
        }
        let old = format!(r#"{{"auth":"{}"}}"#, LENIENT_BASE64_STANDARD.encode("u:p:q"));
        assert_eq!(decode(&LENIENT_BASE64_URL_SAFE.encode(old)).unwrap().unwrap().password, "p:q");
        assert_eq!(decode(&LENIENT_BASE64_URL_SAFE.encode("{}")).unwrap(), None);
        assert_eq!(decode("").unwrap(), None);
        assert_eq!(decode("null").unwrap(), None);
        assert!(decode("%%").unwrap_err().message.contains("base64url"));
        assert!(decode(&LENIENT_BASE64_URL_SAFE.encode("x")).unwrap_err().message.contains("JSON"));
    }

    #[test]
    fn malformed_header_is_ignored_when_credentials_are_optional() {
        let with = |text: &str| HeaderMap::from_iter([(REGISTRY_AUTH_HEADER.parse().unwrap(), text.parse().unwrap())]);
        assert_eq!(from_headers_lenient(&with("%%")), None);
        assert!(from_headers(&with("%%")).is_err());
        let good = LENIENT_BASE64_URL_SAFE.encode(r#"{"username":"a","password":"b"}"#);
        assert_eq!(from_headers_lenient(&with(&good)).unwrap().username, "a");
        assert_eq!(from_body(br#"{"username":"a","password":"b"}"#).unwrap().password, "b");
        assert_eq!(from_body(b"{}"), None);
        assert_eq!(from_body(b"x"), None);
    }
}
