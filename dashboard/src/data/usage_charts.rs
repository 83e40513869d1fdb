//! The charts of a machine, a project, a service or a container, with the choice of their span.

use askama::Template;
use hoist_api::usage::{Minute, Series, UsageSample, recording_failure};
use hoist_proto::spec::{Node, Service};

use super::{
    chart_window::{ChartWindow, Releases, SPANS},
    usage_history::{self, Source, UsageHistory},
};
use crate::{
    app::DashboardApp,
    chart::{Chart, ChartAnnotations, ChartMark},
    frame::render,
    list_query::PageQuery,
    text::{bytes, capitalize, count, plain},
};

/// A note names at most this many nodes.
const MAX_NAMED_NODES: usize = 5;

/// What one chart shows.
#[derive(Clone, Copy, PartialEq)]
enum Quantity {
    /// As a share of this many CPUs.
    Cpu(f32),
    Memory,
    Network,
    Gpu,
    FreeDisk,
}

impl Quantity {
    fn title(self) -> &'static str {
        match self {
            Self::Cpu(_) => "CPU",
            Self::Memory => "Memory",
            Self::Network => "Network",
            Self::Gpu => "GPUs",
            Self::FreeDisk => "Free disk",
        }
    }

    fn value(self, sample: &UsageSample) -> Option<f32> {
        match self {
            Self::Cpu(cpus) => Some(sample.cpu / cpus),
            Self::Memory | Self::FreeDisk => Some(sample.memory as f32),
            Self::Network => Some(sample.network),
            Self::Gpu => sample.gpu,
        }
    }

    fn format(self, value: f32) -> String {
        match self {
            Self::Cpu(_) if value < 0.1 => format!("{:.1} %", value * 100.0),
            Self::Cpu(_) | Self::Gpu => format!("{:.0} %", value * 100.0),
            Self::Memory | Self::FreeDisk => bytes(value as u64),
            Self::Network => format!("{}/s", bytes(value as u64)),
        }
    }
}

#[derive(Template)]
#[template(path = "usage_charts.html")]
struct ChartSection {
    window: ChartWindow,
    /// The name and the link of each span.
    spans: Vec<(&'static str, String)>,
    marks: Vec<ChartMark>,
    notes: Vec<String>,
    charts: Vec<String>,
}

impl ChartSection {
    fn new(app: &DashboardApp, query: &PageQuery) -> Self {
        Self {
            window: ChartWindow::new(query.text("span"), app.state.now()),
            spans: SPANS.iter().map(|span| (span.name, query.with("span", span.name))).collect(),
            marks: Vec::new(),
            notes: recording_failure().iter().map(|failure| capitalize(failure)).collect(),
            charts: Vec::new(),
        }
    }

    fn is_chosen(&self, span: &str) -> bool {
        self.window.span.name == span
    }

    async fn with_marks(mut self, app: &DashboardApp, releases: Releases<'_>) -> Self {
        match self.window.marks(app, releases).await {
            Ok(marks) => self.marks = marks,
            Err(error) => self.notes.push(format!("Releases are not marked: {}", error.message)),
        }
        self
    }

    /// Adds a chart whose scale reaches at least `min_scale`, so that what is idle looks idle.
    fn add(&mut self, history: &UsageHistory, quantity: Quantity, min_scale: f32, of: String) {
        let values: Vec<(Minute, f32)> =
            history.points.iter().filter_map(|(minute, sample)| Some((*minute, quantity.value(sample)?))).collect();
        if quantity == Quantity::Gpu && values.is_empty() {
            return;
        }

        let (extreme_name, worst): (_, fn(f32, f32) -> f32) =
            if quantity == Quantity::FreeDisk { ("lowest", f32::min) } else { ("peak", f32::max) };
        let extreme = values.iter().reduce(|one, next| if worst(one.1, next.1) == one.1 { one } else { next });
        let most =
            extreme.map(|(minute, value)| format!("{} at {}", quantity.format(*value), self.window.format(*minute)));

        let points = self.window.points(&values, worst);
        let scale = points.iter().flatten().copied().fold(min_scale, f32::max);
        let now = history.now.and_then(|sample| quantity.value(&sample));
        let absent = if history.missing.is_empty() { "–" } else { "unknown" };

        let chart = Chart {
            title: quantity.title().into(),
            now: now.map_or_else(|| absent.to_owned(), |value| quantity.format(value)),
            of: if now.is_some() { of } else { String::new() },
            spans: self.window.span.label,
            most: most.unwrap_or_default(),
            points: points.iter().map(|point| point.map(|value| value / scale)).collect(),
        };
        let annotations = ChartAnnotations { extreme_name, axis: self.window.axis(), marks: &self.marks };
        self.charts.push(chart.show_with(&annotations));
    }

    async fn of_machine(mut self, app: &DashboardApp, source: Source<'_>, cpus: f32, memory: u64) -> String {
        let (load, disk) = tokio::join!(
            usage_history::of_machine(app, source, Series::machine(), self.window.first),
            usage_history::of_machine(app, source, Series::disk(), self.window.first),
        );
        if let Some(name) = load.missing.first() {
            self.notes.push(format!("No history from {}. This is what this node has seen of it.", plain(name)));
        }

        self.add(&load, Quantity::Cpu(cpus.max(1.0)), 1.0, format!("of {}", count(cpus as usize, "core")));
        self.add(&load, Quantity::Memory, memory.max(1) as f32, format!("of {}", bytes(memory)));
        self.add(&load, Quantity::Network, 1e6, String::new());
        self.add(&disk, Quantity::FreeDisk, 1.0, String::new());
        self.add(&load, Quantity::Gpu, 1.0, String::new());
        render(&self)
    }

    /// Draws the sum over `nodes`, or this node's part if there are none.
    async fn of_workload(mut self, app: &DashboardApp, nodes: &[Node], series: Series) -> String {
        let mut sources: Vec<Source<'_>> = nodes.iter().map(|node| Source::of(app, node)).collect();
        if sources.is_empty() {
            sources.push(Source::Here);
        }

        let history = usage_history::collect(app, &sources, &series, self.window.first).await;
        if !history.missing.is_empty() {
            let names = match history.missing.len() {
                ..=MAX_NAMED_NODES => plain(&history.missing.join(", ")),
                many => count(many, "node"),
            };
            self.notes.push(format!("No history from {names}. What ran there is missing from the charts."));
        }

        if history.points.is_empty() {
            self.notes.push("No measurements in this time.".into());
        } else {
            self.add(&history, Quantity::Cpu(1.0), 0.01, String::new());
            self.add(&history, Quantity::Memory, 1e6, String::new());
            self.add(&history, Quantity::Network, 1e3, String::new());
            self.add(&history, Quantity::Gpu, 1.0, String::new());
        }
        render(&self)
    }
}

fn all_nodes(app: &DashboardApp) -> Vec<Node> {
    app.state.member.control().map(|control| control.nodes()).unwrap_or_default()
}

pub async fn of_this_machine(app: &DashboardApp, query: &PageQuery) -> String {
    let cpus = std::thread::available_parallelism().map_or(1.0, |count| count.get() as f32);
    let system = rustix::system::sysinfo();
    let memory = system.totalram * u64::from(system.mem_unit);

    let section = ChartSection::new(app, query).with_marks(app, Releases::All).await;
    section.of_machine(app, Source::Here, cpus, memory).await
}

pub async fn of_node(app: &DashboardApp, node: &Node, query: &PageQuery) -> String {
    let machine = &node.description;
    let section = ChartSection::new(app, query).with_marks(app, Releases::All).await;
    section.of_machine(app, Source::of(app, node), machine.nano_cpus as f32 / 1e9, machine.memory).await
}

pub async fn of_project(app: &DashboardApp, name: &str, query: &PageQuery) -> String {
    let section = ChartSection::new(app, query).with_marks(app, Releases::OfProject(name)).await;
    section.of_workload(app, &all_nodes(app), Series::project(name)).await
}

pub async fn of_service(app: &DashboardApp, service: &Service, query: &PageQuery) -> String {
    let name = &service.spec.name;
    let (series, releases) = match &service.spec.compose {
        Some(origin) => (Series::service(Some(&origin.project), &origin.service), Releases::OfProject(&origin.project)),
        None => (Series::service(None, name), Releases::OfService(name)),
    };

    // Its earlier tasks may have run on any node.
    let section = ChartSection::new(app, query).with_marks(app, releases).await;
    section.of_workload(app, &all_nodes(app), series).await
}

pub async fn of_container(app: &DashboardApp, id: &str, query: &PageQuery) -> String {
    let is_here = app.state.engine.inspect(id).await.is_ok();
    let nodes =
        if is_here { Vec::new() } else { node_of_task(app, id).map_or_else(|| all_nodes(app), |node| vec![node]) };
    ChartSection::new(app, query).of_workload(app, &nodes, Series::container(id)).await
}

fn node_of_task(app: &DashboardApp, container: &str) -> Option<Node> {
    let control = app.state.member.control()?;
    let is_it = |id: &Option<String>| id.as_deref() == Some(container);
    let current = control.tasks().into_iter().find(|task| is_it(&task.status.container_id));
    let task = current.or_else(|| control.archived_tasks(|task| is_it(&task.container_id)).ok()?.pop())?;
    control.node(task.node.as_ref()?.as_str()).ok()
}
