//! `GET /containers`: the containers of all nodes.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State as With};

use crate::{
    app::App,
    data::containers::{self, COLUMNS, One},
    frame::{Page, Shown, render},
    session::Session,
    table::{Table, Tone},
    wish::Wish,
};

/// A part of a list that a link selects.
pub struct Choice {
    pub name: &'static str,
    pub count: usize,
    pub link: String,
    pub is_chosen: bool,
}

/// A list with its heading and its choices.
#[derive(Template)]
#[template(path = "list.html")]
pub struct List<'a> {
    pub title: &'a str,
    pub about: &'a str,
    pub choices: Vec<Choice>,
    pub table: String,
}

type Fits = fn(&One) -> bool;

const CHOICES: [(&str, &str, Fits); 5] = [
    ("All", "", |one| !one.is_past),
    ("Running", "running", |one| one.is_up),
    ("Stopped", "stopped", |one| !one.is_up && !one.is_past),
    ("In trouble", "trouble", |one| !one.is_past && matches!(one.tone, Tone::Bad | Tone::Warn)),
    ("Replaced", "replaced", |one| one.is_past),
];

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    let mut all = containers::all(&app).await;
    let chosen = wish.text("show");
    let choice = |&(name, key, fits): &(&'static str, &str, Fits)| Choice {
        name,
        count: all.iter().filter(|one| fits(one)).count(),
        link: wish.with("show", key),
        is_chosen: key == chosen,
    };
    let mut choices: Vec<Choice> = CHOICES.iter().map(choice).collect();
    choices.retain(|choice| choice.name != "Replaced" || choice.count > 0 || choice.is_chosen);
    if let Some((_, _, fits)) = CHOICES.iter().find(|(_, key, _)| *key == chosen) {
        all.retain(fits);
    }
    let table = Table {
        noun: "container",
        columns: COLUMNS,
        rows: all.iter().map(One::row).collect(),
        empty: "There are no containers here. \"hoist up\" runs a compose file, \"hoist run\" one container.",
    };
    let body = render(&List { title: "Containers", about: "", choices, table: table.show(&wish) });
    app.page(&session, &Page { title: "Containers".into(), menu: "/containers", body, ..Page::default() })
}
