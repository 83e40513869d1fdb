//! The layout shared by all pages.

use askama::Template;
use axum::{
    body::Body,
    http::{HeaderValue, StatusCode, header},
    response::{Html, IntoResponse, Redirect, Response},
};
use hoist_api::error::ApiError;
use hoist_toolbox::{URL_UNRESERVED, percent_encode};

use crate::{
    access,
    app::DashboardApp,
    session::{BrowserSession, FlashNotice},
};

/// The pages in the menu: path, name.
const MENU_ITEMS: [&[(&str, &str)]; 3] = [
    &[("/", "Overview"), ("/containers", "Containers"), ("/services", "Services"), ("/projects", "Projects")],
    &[
        ("/logs", "Logs"),
        ("/timeline", "Timeline"),
        ("/events", "Events"),
        ("/notifications", "Notifications"),
        ("/jobs", "Jobs"),
        ("/schedules", "Schedules"),
        ("/gpus", "GPUs"),
    ],
    &[
        ("/images", "Images"),
        ("/volumes", "Volumes"),
        ("/networks", "Networks"),
        ("/routes", "Routes"),
        ("/backups", "Backups"),
        ("/nodes", "Nodes"),
        ("/disk", "Disk"),
    ],
];

/// A page without its frame.
#[derive(Debug, Default)]
pub struct PageContent {
    pub title: String,
    /// The menu entry that the page belongs to.
    pub menu: &'static str,
    /// HTML rendered by templates.
    pub body: String,
    /// What the page follows the logs of; see [`crate::merged_log::sources`].
    pub log: String,
    /// Whether automatic refresh is disabled, because the page is expensive to render.
    pub is_still: bool,
}

#[derive(Template)]
#[template(path = "frame.html")]
struct FrameTemplate<'a> {
    page: &'a PageContent,
    host: &'a str,
    menu: Vec<Vec<MenuEntry>>,
    notices: Vec<FlashNotice>,
    zone: String,
}

struct MenuEntry {
    path: &'static str,
    name: &'static str,
    is_here: bool,
}

#[derive(Template)]
#[template(path = "bare.html")]
struct MessageTemplate<'a> {
    title: &'a str,
    text: &'a str,
    /// The URL that the browser continues to automatically; empty for none.
    next: &'a str,
}

/// A response to a browser, or the error to show instead.
pub type PageResult = Result<Response, PageError>;

/// An error that a page shows.
#[derive(Debug)]
pub struct PageError(ApiError);

impl<E: Into<ApiError>> From<E> for PageError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        let title = match self.0.status {
            StatusCode::NOT_FOUND => "Not found",
            status if status.is_client_error() => "Refused",
            _ => "Not possible now",
        };
        (self.0.status, message_page(title, &self.0.message)).into_response()
    }
}

/// Renders a template. Only writing to memory can fail.
pub fn render(template: &impl Template) -> String {
    template.render().unwrap_or_else(|error| format!("this part cannot be shown: {error}"))
}

/// Returns a page with a single message.
pub fn message_page(title: &str, text: &str) -> Html<String> {
    Html(render(&MessageTemplate { title, text, next: "" }))
}

/// Returns a page that forwards the browser to `next`. An HTTP redirect would not work after a link on another site,
/// because the browser would not send the new cookie.
pub fn forwarding_page(title: &str, text: &str, next: &str) -> Html<String> {
    Html(render(&MessageTemplate { title, text, next }))
}

impl DashboardApp {
    /// Puts a page into its frame.
    pub fn page(&self, session: &BrowserSession, page: &PageContent) -> PageResult {
        let entry = |&(path, name): &(&'static str, &'static str)| MenuEntry { path, name, is_here: path == page.menu };
        // For members, `/` only leads to the projects.
        let is_shown =
            |(path, _): &&(&str, &str)| !access::is_member() || *path != "/" && access::is_open_to_members(path);
        let groups = MENU_ITEMS.iter().map(|group| group.iter().filter(is_shown).map(entry).collect::<Vec<_>>());
        let menu = groups.filter(|group| !group.is_empty()).collect();

        let facts = self.state.facts();
        let frame = FrameTemplate {
            page,
            host: &facts.host_name,
            menu,
            notices: session.notices(),
            zone: self.state.now().to_zoned_datetime(jiff::tz::TimeZone::system()).strftime("%Z").to_string(),
        };
        Ok(Html(render(&frame)).into_response())
    }
}

/// Returns the response to a form: a redirect to the next page.
pub fn redirect_to(path: &str) -> PageResult {
    Ok(Redirect::to(path).into_response())
}

/// Returns a download, which the browser saves as a file and never renders.
pub fn attachment(kind: &'static str, name: &str, body: Body) -> Response {
    let name = percent_encode(name, URL_UNRESERVED);
    let headers = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename*=UTF-8''{name}")),
    ];
    (headers, body).into_response()
}

/// Returns a static asset of the dashboard.
pub fn file(kind: &'static str, text: &'static str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        // Another version of Hoist serves different files at the same URL.
        (header::CACHE_CONTROL, HeaderValue::from_static("no-cache")),
    ];
    (headers, text).into_response()
}
