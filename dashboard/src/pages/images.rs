//! `GET /images`: the images of all nodes, and whether newer ones exist for those of this machine.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use askama::Template;
use axum::{Extension, extract::State};
use hoist_api::dto::image::ImageListEntry;
use hoist_engine::FinishedJobs;
use hoist_image::{ImageListFilter, Reference};
use hoist_proto::clock::Timestamp;

use crate::{
    app::DashboardApp,
    data::{
        containers::ContainerRow,
        image_updates::{self, ImageUpdateStatus},
    },
    frame::{PageContent, PageResult, redirect_to, render},
    list_query::PageQuery,
    session::BrowserSession,
    table::{DataTable, StatusTone, TableCell, TableColumn, TableRow, column},
    text::{bytes, count},
    work::OperationLabels,
};

const IMAGE_COLUMNS: &[TableColumn] = &[
    column("State", "short"),
    column("Image", ""),
    column("Containers", "number"),
    column("Size", "number"),
    column("Created", "wide short"),
    column("ID", "wider short"),
    column("Node", "short"),
];

#[derive(Template)]
#[template(path = "images.html")]
struct ImagesPage {
    note: String,
    table: String,
}

/// Returns an image's name with its tag, as shown in lists.
fn with_tag(name: &str) -> String {
    Reference::parse(name).map_or_else(|_| name.to_owned(), |name| name.with_default_tag().familiar())
}

/// The built-in image and reproducible builds are dated 1970, so their age is meaningless.
fn created(time: Option<Timestamp>, now: Timestamp) -> TableCell {
    time.filter(|time| time.as_second() > 0).map_or_else(TableCell::default, |time| TableCell::ago(time, now))
}

fn short_id(id: &str) -> TableCell {
    id.trim_start_matches("sha256:").chars().take(12).collect::<String>().into()
}

fn row_elsewhere(image: &ImageListEntry, node: &str, now: Timestamp) -> TableRow {
    let cells = vec![
        TableCell::state(StatusTone::Idle, "elsewhere"),
        if image.repo_tags.is_empty() { "<none>".into() } else { image.repo_tags.join(", ").into() },
        TableCell::default(),
        TableCell::number(bytes(image.size.unsigned_abs()), image.size as f64),
        created(Timestamp::from_second(image.created).ok(), now),
        short_id(&image.id),
        node.into(),
    ];
    TableRow { cells, buttons: Vec::new() }
}

/// Describes which projects use an image that has a newer version.
fn projects(containers: &[ContainerRow], image: &str) -> String {
    let uses = |one: &&ContainerRow| !one.project.is_empty() && with_tag(&one.image) == image;
    let projects: BTreeSet<&str> = containers.iter().filter(uses).map(|one| one.project.as_str()).collect();
    match projects.into_iter().collect::<Vec<_>>().as_slice() {
        [] => String::new(),
        [one] => format!("update project {one}"),
        several => format!("update projects {}", several.join(", ")),
    }
}

pub async fn show(
    State(app): State<DashboardApp>,
    Extension(session): Extension<Arc<BrowserSession>>,
    wish: PageQuery,
) -> PageResult {
    app.refresh_image_updates();
    let images = app.state.engine.images().list(&ImageListFilter::default()).await?;
    let containers = app.containers(FinishedJobs::Include).await;
    // Count users both by ID and by name, because several names may refer to one ID.
    let mut users = HashMap::<String, usize>::new();
    for container in containers.iter() {
        *users.entry(container.image_id.clone()).or_default() += 1;
        *users.entry(with_tag(&container.image)).or_default() += 1;
    }
    let now = app.state.now();
    let own = app.own_name_in_cluster();
    let mut rows = Vec::new();
    for image in &images {
        let id = image.id.to_string();
        let number = users.get(id.as_str()).copied().unwrap_or(0);
        let untagged = ["<none>".to_owned()];
        let names = if image.repo_tags.is_empty() { &untagged[..] } else { &image.repo_tags };
        for name in names {
            let number = users.get(name.as_str()).copied().unwrap_or(if names.len() == 1 { number } else { 0 });
            let (state, why) = match app.newer.of(name) {
                Some(ImageUpdateStatus::Yes) => {
                    (TableCell::state(StatusTone::Warn, "newer version"), projects(&containers, name))
                }
                Some(ImageUpdateStatus::No) => (TableCell::state(StatusTone::Good, "up to date"), String::new()),
                Some(ImageUpdateStatus::Unknown(why)) => (TableCell::state(StatusTone::Idle, "unknown"), why),
                None if number > 0 => (TableCell::state(StatusTone::Good, "in use"), String::new()),
                None => (TableCell::state(StatusTone::Idle, "unused"), String::new()),
            };
            rows.push(TableRow {
                cells: vec![
                    state,
                    TableCell::from(name.as_str()).below(why),
                    TableCell::number(number.to_string(), number as f64),
                    TableCell::number(bytes(image.size), image.size as f64),
                    created(image.created, now),
                    short_id(&id),
                    own.as_str().into(),
                ],
                buttons: Vec::new(),
            });
        }
    }
    let others = app.ask_other_nodes::<Vec<ImageListEntry>>("/images/json").await;
    rows.extend(
        others
            .answers
            .iter()
            .flat_map(|(node, images)| images.iter().map(move |image| row_elsewhere(image, node, now))),
    );
    let empty = "There are no images. \"hoist pull\" fetches one.";
    let body = render(&ImagesPage {
        note: others.note,
        table: DataTable { noun: "image", columns: IMAGE_COLUMNS, rows, empty }.show(&wish),
    });
    app.page(&session, &PageContent { title: "Images".into(), menu: "/images", body, ..PageContent::default() })
}

/// `POST /images/check`: checks the registries for newer images.
pub async fn check(State(app): State<DashboardApp>, Extension(session): Extension<Arc<BrowserSession>>) -> PageResult {
    let words = OperationLabels {
        doing: "Checking for newer images".into(),
        done: "Checked for newer images".into(),
        to_do: "check for newer images".into(),
    };
    let (here, owner) = (app.clone(), session.clone());
    let ask = async move {
        let newer = image_updates::check_registries(&here).await?;
        owner.add_notice(format!("{} in use with a newer version", count(newer, "image")), false);
        Ok(())
    };
    app.change(&session, words, ask).await;
    redirect_to("/images")
}
