//! Charts of the last hour of a machine, a container or some GPUs.

use crate::{
    app::DashboardApp,
    chart::Chart,
    samples::{GpuHistory, HOUR_CHART_RANGES, SampleHistory, UsageSample},
    text::{bytes, count},
};

fn most(values: &[Option<f32>]) -> f32 {
    values.iter().flatten().copied().fold(0.0, f32::max)
}

pub fn of_machine(app: &DashboardApp, node: &str, processors: f32, total: u64) -> Vec<String> {
    let mut charts = app.samples.machine(node, |machine| {
        let track = &machine.usage.samples;
        let cpu = track.hour(|used| used.cpu / processors);
        let memory = track.hour(|used| used.memory as f32 / total.max(1) as f32);
        let network = track.hour(|used| used.network);
        // The scale begins at 1 MB/s, so that an idle machine looks idle.
        let top = most(&network).max(1e6);
        vec![
            Chart {
                title: "CPU".into(),
                now: format!("{:.0} %", track.now.cpu / processors * 100.0),
                of: format!("of {}", count(processors as usize, "core")),
                spans: HOUR_CHART_RANGES,
                most: format!("{:.0} %", most(&cpu) * 100.0),
                points: cpu,
            },
            Chart {
                title: "Memory".into(),
                now: bytes(track.now.memory),
                of: format!("of {}", bytes(total)),
                spans: HOUR_CHART_RANGES,
                most: format!("{:.0} %", most(&memory) * 100.0),
                points: memory,
            },
            Chart {
                title: "Network".into(),
                now: format!("{}/s", bytes(track.now.network as u64)),
                of: String::new(),
                spans: HOUR_CHART_RANGES,
                most: format!("{}/s", bytes(most(&network) as u64)),
                points: network.iter().map(|value| value.map(|value| value / top)).collect(),
            },
        ]
    });
    charts.extend(app.samples.machine(node, |machine| of_gpus(machine.gpus.values().collect())));
    charts.iter().map(Chart::show).collect()
}

/// Draws the mean utilisation; `None` without GPUs.
pub fn of_gpus(gpus: Vec<&GpuHistory>) -> Option<Chart> {
    let all: Vec<Vec<Option<f32>>> = gpus.iter().map(|gpu| gpu.hour.hour(|busy| *busy)).collect();
    let mean = |place: usize| {
        let known: Vec<f32> = all.iter().filter_map(|one| one[place]).collect();
        (!known.is_empty()).then(|| known.iter().sum::<f32>() / known.len() as f32)
    };
    let points: Vec<Option<f32>> = (0..all.first()?.len()).map(mean).collect();
    Some(Chart {
        title: "GPUs".into(),
        now: format!("{:.0} %", gpus.iter().map(|gpu| gpu.hour.now).sum::<f32>() / all.len() as f32 * 100.0),
        of: format!("of {}", all.len()),
        spans: HOUR_CHART_RANGES,
        most: format!("{:.0} %", most(&points) * 100.0),
        points,
    })
}

pub fn of_container(app: &DashboardApp, id: &str) -> Vec<String> {
    app.samples.container(id, charts).unwrap_or_default()
}

fn charts(track: &SampleHistory<UsageSample>) -> Vec<String> {
    let chart = |title: &str, now: String, points: Vec<Option<f32>>, say: &dyn Fn(f32) -> String| {
        let top = most(&points);
        let scaled = points.iter().map(|point| point.map(|point| if top > 0.0 { point / top } else { 0.0 })).collect();
        Chart { title: title.into(), now, of: String::new(), spans: HOUR_CHART_RANGES, most: say(top), points: scaled }
            .show()
    };
    let percent = |cpu: f32| format!("{:.1} %", cpu * 100.0);
    let size = |size: f32| bytes(size as u64);
    vec![
        chart("CPU", percent(track.now.cpu), track.hour(|used| used.cpu), &percent),
        chart("Memory", bytes(track.now.memory), track.hour(|used| used.memory as f32), &size),
        chart("Network", format!("{}/s", size(track.now.network)), track.hour(|used| used.network), &|value| {
            format!("{}/s", size(value))
        }),
    ]
}
