//! The answers that the proxy gives in place of a task.

use std::collections::BTreeMap;

use bytes::Bytes;
use hoist_proto::spec::ErrorPage;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};

use crate::{body::ResponseBody, upload::UploadError};

/// Short, because the next request waits for a task again.
const RETRY_AFTER_SECONDS: &str = "5";
const MAINTENANCE_RETRY_AFTER_SECONDS: &str = "60";

pub(crate) type ErrorPages = BTreeMap<ErrorPage, Bytes>;

pub(crate) struct OwnAnswer {
    response: Box<Response<Bytes>>,
    /// The page that may take the place of its text.
    page: Option<ErrorPage>,
}

impl OwnAnswer {
    pub fn new(status: StatusCode, text: &str) -> Self {
        Self::exactly(status, format!("{text}\n"))
    }

    pub fn exactly(status: StatusCode, text: String) -> Self {
        let mut response = Response::new(text.into());
        *response.status_mut() = status;

        let answer = Self { response: Box::new(response), page: ErrorPage::of_status(status.as_u16()) };
        answer.with_header(header::CONTENT_TYPE, "text/plain; charset=utf-8")
    }

    /// Passes on the refusal of another service.
    pub fn relayed(response: Response<Bytes>) -> Self {
        Self { response: Box::new(response), page: None }
    }

    pub fn bad_request(text: &str) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub fn redirect(location: &str) -> Self {
        Self::new(StatusCode::PERMANENT_REDIRECT, "Moved").with_header(header::LOCATION, location)
    }

    pub fn unavailable(text: &str) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, text).with_header(header::RETRY_AFTER, RETRY_AFTER_SECONDS)
    }

    pub fn maintenance() -> Self {
        let answer = Self::new(StatusCode::SERVICE_UNAVAILABLE, "This site is down for maintenance")
            .with_header(header::RETRY_AFTER, MAINTENANCE_RETRY_AFTER_SECONDS);
        Self { page: Some(ErrorPage::Maintenance), ..answer }
    }

    pub fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            self.response.headers_mut().insert(name, value);
        }
        self
    }

    pub fn with_page_from(mut self, pages: &ErrorPages) -> Self {
        let substitute = (self.page == Some(ErrorPage::Maintenance)).then_some(ErrorPage::Unavailable);
        let Some(html) = self.page.iter().chain(&substitute).find_map(|page| pages.get(page)) else { return self };

        *self.response.body_mut() = html.clone();
        self.page = None;
        self.with_header(header::CONTENT_TYPE, "text/html; charset=utf-8")
    }

    /// In HTTP/2, hyper would send a body in answer to HEAD too.
    pub fn into_response(self, is_head: bool) -> Response<ResponseBody> {
        let (mut head, text) = self.response.into_parts();
        head.headers.insert(header::CONTENT_LENGTH, text.len().into());
        Response::from_parts(head, ResponseBody::Own((!is_head).then_some(text)))
    }
}

impl From<UploadError> for OwnAnswer {
    fn from(error: UploadError) -> Self {
        match error {
            UploadError::TooLarge => Self::new(StatusCode::PAYLOAD_TOO_LARGE, "The request is too large"),
            UploadError::Incomplete => Self::bad_request("The request is incomplete"),
        }
    }
}
