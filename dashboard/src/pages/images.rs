//! `GET /images`: the images of this machine, and whether newer ones exist.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use askama::Template;
use axum::{Extension, extract::State as With};
use hoist_image::{ListFilter, Reference};

use crate::{
    app::App,
    data::{
        containers::One,
        newer::{self, Newer},
    },
    frame::{Page, Shown, go, render},
    session::Session,
    table::{Cell, Column, Row, Table, Tone, column},
    text::{age, bytes, count},
    wish::Wish,
    work::Words,
};

const COLUMNS: &[Column] = &[
    column("State", "short"),
    column("Image", ""),
    column("Containers", "number"),
    column("Size", "number"),
    column("Created", "wide short"),
    column("ID", "wider short"),
];

#[derive(Template)]
#[template(path = "images.html")]
struct Images {
    table: String,
}

/// Returns an image's name as lists have it, with its tag.
fn with_tag(name: &str) -> String {
    Reference::parse(name).map_or_else(|_| name.to_owned(), |name| name.with_default_tag().familiar())
}

/// Says which projects use an image that has a newer version.
fn projects(containers: &[One], image: &str) -> String {
    let uses = |one: &&One| !one.project.is_empty() && with_tag(&one.image) == image;
    let projects: BTreeSet<&str> = containers.iter().filter(uses).map(|one| one.project.as_str()).collect();
    match projects.into_iter().collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [one] => format!("update project {one}"),
        several => format!("update projects {}", several.join(", ")),
    }
}

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    app.look_for_newer();
    let images = app.state.engine.images().list(&ListFilter::default()).await?;
    let containers = app.containers().await;
    // By id, and by name: several names may have one id.
    let mut users = HashMap::<String, usize>::new();
    for container in containers.iter() {
        *users.entry(container.image_id.clone()).or_default() += 1;
        *users.entry(with_tag(&container.image)).or_default() += 1;
    }
    let now = app.state.now();
    let mut rows = Vec::new();
    for image in &images {
        let id = image.id.to_string();
        let number = users.get(id.as_str()).copied().unwrap_or(0);
        let untagged = ["<none>".to_owned()];
        let names = if image.repo_tags.is_empty() { &untagged[..] } else { &image.repo_tags };
        for name in names {
            let number = users.get(name.as_str()).copied().unwrap_or(if names.len() == 1 { number } else { 0 });
            let (state, why) = match app.newer.of(name) {
                Some(Newer::Yes) => (Cell::state(Tone::Warn, "newer version"), projects(&containers, name)),
                Some(Newer::No) => (Cell::state(Tone::Good, "up to date"), String::new()),
                Some(Newer::Unknown(why)) => (Cell::state(Tone::Idle, "unknown"), why),
                None if number > 0 => (Cell::state(Tone::Good, "in use"), String::new()),
                None => (Cell::state(Tone::Idle, "unused"), String::new()),
            };
            rows.push(Row {
                cells: vec![
                    state,
                    Cell::from(name.as_str()).below(why),
                    Cell::number(number.to_string(), number as f64),
                    Cell::number(bytes(image.size), image.size as f64),
                    // The built-in image and reproducible builds are dated 1970, which is no age.
                    image.created.filter(|created| created.as_second() > 0).map_or_else(Cell::default, |created| {
                        Cell::number(format!("{} ago", age(created, now)), -(created.as_second() as f64))
                    }),
                    id.strip_prefix("sha256:").unwrap_or(&id).chars().take(12).collect::<String>().into(),
                ],
                buttons: Vec::new(),
            });
        }
    }
    let empty = "There are no images. \"hoist pull\" fetches one.";
    let body = render(&Images { table: Table { noun: "image", columns: COLUMNS, rows, empty }.show(&wish) });
    app.page(&session, &Page { title: "Images".into(), menu: "/images", body, ..Page::default() })
}

/// `POST /images/check`: asks the registries.
pub async fn check(With(app): With<App>, Extension(session): Extension<Arc<Session>>) -> Shown {
    let words = Words {
        doing: "Asking the registries".into(),
        done: "The registries have answered".into(),
        to_do: "ask the registries".into(),
    };
    let (here, owner) = (app.clone(), session.clone());
    let ask = async move {
        let newer = newer::ask(&here).await?;
        owner.tell(format!("{} in use with a newer version", count(newer, "image")), false);
        Ok(())
    };
    app.change(&session, words, ask).await;
    go("/images")
}
