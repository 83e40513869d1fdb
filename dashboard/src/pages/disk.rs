//! `GET /disk`: what fills this machine's disk, the largest first.

use std::sync::Arc;

use askama::Template;
use axum::{Extension, extract::State as With, http::Method};
use hoist_toolbox::json;
use serde_json::Value;

use crate::{
    api::part,
    app::App,
    chart::{Bar, Bars},
    data::{attention::free, disk::Kind},
    frame::{Page, Shown, go, render},
    session::Session,
    table::{Cell, Column, Row, Table, Tone, column},
    text::{age, bytes},
    wish::Wish,
    work::Words,
};

const COLUMNS: &[Column] =
    &[column("Size", "number"), column("Name", ""), column("Kind", "short"), column("State", "wide short")];

#[derive(Template)]
#[template(path = "disk.html")]
struct Disk {
    /// How much is free, and when that was measured.
    about: String,
    bars: String,
    table: String,
}

pub async fn show(With(app): With<App>, Extension(session): Extension<Arc<Session>>, wish: Wish) -> Shown {
    app.measure_disk(&session.peer);
    let root = app.state.facts().data_root.clone();
    let mut about = free(&root).map_or_else(String::new, |(left, all)| {
        format!("{} of {} are free on the disk with {}.", bytes(left), bytes(all), root.display())
    });
    let last = app.disk.last();
    let items = last.as_ref().map_or(&[][..], |last| &last.items);
    if let Some(last) = &last {
        about.push_str(&format!(" Measured {} ago.", age(last.at, app.state.now())));
    }
    let sums = Kind::ALL.map(|kind| {
        let size = items.iter().filter(|item| item.kind == kind).map(|item| item.size).sum::<u64>();
        (kind, size)
    });
    let most = sums.iter().map(|(_, size)| *size).max().unwrap_or(0).max(1);
    let bar = |(kind, size): &(Kind, u64)| Bar {
        name: kind.name().to_owned(),
        value: bytes(*size),
        percent: u8::try_from(size * 100 / most).unwrap_or(100),
    };
    let bars = Bars { title: "By kind", bars: sums.iter().map(bar).collect() };
    let row = |item: &crate::data::disk::Item| Row {
        cells: vec![
            Cell::number(bytes(item.size), item.size as f64),
            match item.path.as_str() {
                "" => item.name.as_str().into(),
                path => Cell::link(&item.name, path),
            },
            match item.kind {
                Kind::Images => "image",
                Kind::Containers => "written files",
                Kind::Logs => "log",
                Kind::Volumes => "volume",
                Kind::Cache => "build cache",
            }
            .into(),
            if item.is_used { Cell::state(Tone::Good, "in use") } else { Cell::state(Tone::Idle, "unused") },
        ],
        buttons: Vec::new(),
    };
    let rows = items.iter().map(row).collect();
    let empty =
        if last.is_some() { "Nothing needs any space." } else { "Measuring… This page will show the result." };
    let body = render(&Disk {
        about,
        bars: if last.is_some() { render(&bars) } else { String::new() },
        table: Table { noun: "item", columns: COLUMNS, rows, empty }.show(&wish),
    });
    app.page(&session, &Page { title: "Disk".into(), menu: "/disk", body, ..Page::default() })
}

/// `POST /disk/measure`
pub async fn measure(With(app): With<App>, Extension(session): Extension<Arc<Session>>) -> Shown {
    app.disk.forget();
    app.measure_disk(&session.peer);
    go("/disk")
}

/// `POST /disk/clean`: removes what can be fetched or built again.
pub async fn clean(With(app): With<App>, Extension(session): Extension<Arc<Session>>) -> Shown {
    let words = Words {
        doing: "Removing unused images and the build cache".into(),
        done: "Removed unused images and the build cache".into(),
        to_do: "remove unused images and the build cache".into(),
    };
    let (here, owner) = (app.clone(), session.clone());
    let work = async move {
        let unused = part(r#"{"dangling":["false"]}"#);
        let mut freed = 0;
        for path in [format!("/images/prune?filters={unused}"), "/build/prune?all=1".to_owned()] {
            let said = here.api.call(owner.peer.clone(), Method::POST, &path, None).await?;
            let said = json::from_slice::<Value>(&said).unwrap_or_default();
            freed += said["SpaceReclaimed"].as_u64().unwrap_or(0);
        }
        owner.tell(format!("{} are free again", bytes(freed)), false);
        here.disk.forget();
        Ok(())
    };
    app.change(&session, words, work).await;
    go("/disk")
}
