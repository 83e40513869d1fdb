//! Requests to a machine's own daemon, as root. Unlike commands, they carry a join token without showing it.

use serde::{Serialize, de::DeserializeOwned};

use super::{Machine, MachineError};

impl Machine {
    pub(crate) async fn get<T: DeserializeOwned>(&mut self, path: &str) -> Result<T, MachineError> {
        let body = self.request("GET", path, "").await?;
        serde_json::from_str(&body).map_err(|error| MachineError::Unreadable(format!("the answer to {path}: {error}")))
    }

    pub(crate) async fn post(&mut self, path: &str, body: &impl Serialize) -> Result<(), MachineError> {
        self.send("POST", path, body).await
    }

    pub(crate) async fn put(&mut self, path: &str, body: &impl Serialize) -> Result<(), MachineError> {
        self.send("PUT", path, body).await
    }

    async fn send(&mut self, method: &str, path: &str, body: &impl Serialize) -> Result<(), MachineError> {
        let body = serde_json::to_string(body).map_err(std::io::Error::from)?;
        self.request(method, path, &body).await.map(drop)
    }

    async fn request(&mut self, method: &str, path: &str, body: &str) -> Result<String, MachineError> {
        let answer = self.run("reach its daemon", "api", &[method, path, &body.len().to_string(), body]).await?;
        let response = answer.message();

        // The request is HTTP/1.0, so the body is not chunked.
        let status = response.strip_prefix("HTTP/").and_then(|rest| rest.split(' ').nth(1)?.parse::<u16>().ok());
        let status = status.ok_or_else(|| MachineError::Unreadable(format!("the answer to {path}: {response:?}")))?;
        let body = response.split_once("\n\n").map_or("", |(_, body)| body);
        if status < 400 {
            return Ok(body.to_owned());
        }

        let refusal: serde_json::Value = serde_json::from_str(body).unwrap_or_default();
        let message = refusal["message"].as_str().unwrap_or(body).to_owned();
        Err(MachineError::Refused { status, message })
    }
}
