//! The frame around every page.

use askama::Template;
use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use hoist_api::error::ApiError;
use hoist_toolbox::{UNRESERVED, percent};

use crate::{
    app::App,
    session::{Notice, Session},
};

/// The pages in the menu: path, name.
const MENU: [&[(&str, &str)]; 3] = [
    &[("/", "Overview"), ("/containers", "Containers"), ("/services", "Services"), ("/projects", "Projects")],
    &[("/logs", "Logs"), ("/events", "Events"), ("/jobs", "Jobs"), ("/gpus", "GPUs")],
    &[
        ("/images", "Images"),
        ("/volumes", "Volumes"),
        ("/networks", "Networks"),
        ("/nodes", "Nodes"),
        ("/disk", "Disk"),
    ],
];

/// A page without its frame.
#[derive(Debug, Default)]
pub struct Page {
    pub title: String,
    /// The entry of the menu that it belongs to.
    pub menu: &'static str,
    /// HTML that templates have made.
    pub body: String,
    /// A container whose log the page follows.
    pub log: String,
    /// Whether the page stays as it is, because making it again takes work.
    pub is_still: bool,
}

#[derive(Template)]
#[template(path = "frame.html")]
struct Frame<'a> {
    page: &'a Page,
    host: &'a str,
    menu: Vec<Vec<Entry>>,
    notices: Vec<Notice>,
    may_act: bool,
}

struct Entry {
    path: &'static str,
    name: &'static str,
    is_here: bool,
}

#[derive(Template)]
#[template(path = "bare.html")]
struct Bare<'a> {
    title: &'a str,
    text: &'a str,
    /// Where the browser goes on its own; empty for nowhere.
    next: &'a str,
}

/// An answer to a browser, or the reason why there is none.
pub type Shown = Result<Response, Refused>;

/// An error that a page shows.
#[derive(Debug)]
pub struct Refused(ApiError);

impl<E: Into<ApiError>> From<E> for Refused {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let title = match self.0.status {
            StatusCode::NOT_FOUND => "Not found",
            status if status.is_client_error() => "Refused",
            _ => "Not possible now",
        };
        (self.0.status, bare(title, &self.0.message)).into_response()
    }
}

/// Renders a template. All that can fail is writing to memory.
pub fn render(template: &impl Template) -> String {
    template.render().unwrap_or_else(|error| format!("this part cannot be shown: {error}"))
}

/// Returns a page that says one thing.
pub fn bare(title: &str, text: &str) -> Html<String> {
    Html(render(&Bare { title, text, next: "" }))
}

/// Returns a page from which the browser goes on. A redirect would not do after a link on another site: the browser
/// would not send the new cookie.
pub fn onward(title: &str, text: &str, next: &str) -> Html<String> {
    Html(render(&Bare { title, text, next }))
}

impl App {
    /// Puts a page into its frame.
    pub fn page(&self, session: &Session, page: &Page) -> Shown {
        let entry = |&(path, name): &(&'static str, &'static str)| Entry { path, name, is_here: path == page.menu };
        let menu = MENU.iter().map(|group| group.iter().map(entry).collect()).collect();
        let facts = self.state.facts();
        let frame =
            Frame { page, host: &facts.host_name, menu, notices: session.notices(), may_act: session.may_act() };
        Ok(Html(render(&frame)).into_response())
    }
}

/// Returns the answer to a form: the page to show next.
pub fn go(path: &str) -> Shown {
    Ok(Redirect::to(path).into_response())
}

/// Returns something that the browser saves as a file, and never shows as a page.
pub fn attachment(kind: &'static str, name: &str, body: Body) -> Response {
    let name = percent(name, UNRESERVED);
    let headers = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
    ];
    (headers, body).into_response()
}

/// Returns a file of the dashboard itself.
pub fn file(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        // Another version of the program has other files at the same address.
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
    ];
    (headers, text).into_response()
}
