//! `hoist usage`

use std::collections::BTreeMap;

use hoist_proto::spec::{DeviceBudget, DeviceUsageTotals, UsageRow};

use crate::{
    CommandResult, Context, Exit,
    args::job::UsageArgs,
    failure::Failure,
    format::{ListLayout, ListRow},
};

#[derive(Default)]
struct UsageTotals {
    jobs: u64,
    device_millis: u64,
    cpu_millis: u64,
    wait_millis: u64,
    used: DeviceUsageTotals,
}

impl UsageTotals {
    /// Returns the share of device time in which the devices were idle, in percent, or nothing without measurements.
    fn idle(&self) -> String {
        self.used.idle_percent().map(|percent| format!("{percent:.1}")).unwrap_or_default()
    }

    fn idle_millis(&self) -> u64 {
        self.used.measured_millis.saturating_sub(self.used.busy_millis)
    }

    /// Returns the mean time that the jobs waited, in minutes.
    fn wait_minutes(&self) -> f64 {
        self.wait_millis as f64 / self.jobs.max(1) as f64 / 60_000.0
    }

    /// Returns the energy in kWh.
    fn energy(&self) -> f64 {
        self.used.energy_millijoules as f64 / MILLIJOULES_PER_KWH
    }
}

/// Millijoules in a kWh.
const MILLIJOULES_PER_KWH: f64 = 3_600_000_000.0;

const MILLIS_PER_HOUR: f64 = 3_600_000.0;

/// Shows device and CPU hours.
pub async fn usage(cx: &Context, args: UsageArgs) -> CommandResult {
    if args.budgets {
        return budgets(cx, args.format.as_deref()).await;
    }

    for (flag, day) in [("since", &args.since), ("until", &args.until)] {
        if let Some(text) = day
            && text.parse::<jiff::civil::Date>().is_err()
        {
            return Err(Failure::usage(format!("invalid --{flag} {text:?}: expected a day, such as 2026-11-28")));
        }
    }
    let rows: Vec<UsageRow> = cx.client.get("/hoist/v1/usage").read().await?;
    let mut sums: BTreeMap<Vec<String>, UsageTotals> = BTreeMap::new();
    let within = |row: &&UsageRow| {
        args.since.as_ref().is_none_or(|since| row.day >= *since) && args.until.as_ref().is_none_or(|u| row.day <= *u)
    };
    for row in rows.iter().filter(within) {
        let part = |by: &String| match by.as_str() {
            "project" => row.project.clone().unwrap_or_else(|| "-".into()),
            "gpu" => row.model.clone().unwrap_or_else(|| "-".into()),
            "day" => row.day.clone(),
            _ => row.user.clone(),
        };
        let sum = sums.entry(args.by.iter().map(part).collect()).or_default();
        sum.wait_millis += row.wait_millis;
        sum.jobs += row.jobs;
        sum.device_millis += row.device_millis;
        sum.cpu_millis += row.cpu_millis;
        sum.used.add(&row.used);
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    if args.waste {
        sums.sort_by_key(|(_, sum)| std::cmp::Reverse(sum.idle_millis()));
    }
    // Scripts read the usual columns, so further ones only come with the flags that ask for them.
    let is_detailed = args.waste || args.by.iter().any(|by| by == "gpu");
    let hours = |millis: u64| millis as f64 / MILLIS_PER_HOUR;
    let heading = args.by.join("/").to_uppercase();
    if args.format.as_deref() == Some("csv") {
        let more = if is_detailed { ",idle_hours,mean_wait_minutes" } else { "" };
        cx.printer.line(format!("{},jobs,device_hours,cpu_hours,idle_percent,energy_kwh{more}", args.by.join(",")))?;
        for (key, sum) in &sums {
            let key = key.iter().map(|part| cell(part)).collect::<Vec<_>>().join(",");
            let (devices, cpus) = (hours(sum.device_millis), hours(sum.cpu_millis));
            let more = if is_detailed {
                format!(",{:.3},{:.1}", hours(sum.idle_millis()), sum.wait_minutes())
            } else {
                String::new()
            };
            cx.printer.line(format!(
                "{key},{},{devices:.3},{cpus:.3},{},{:.4}{more}",
                sum.jobs,
                sum.idle(),
                sum.energy()
            ))?;
        }
        return Ok(Exit::OK);
    }
    let usual = "{{.Account}}\t{{.Jobs}}\t{{.DeviceHours}}\t{{.CPUHours}}\t{{.Idle}}\t{{.EnergyKWh}}";
    let columns =
        if is_detailed { format!("{usual}\t{{{{.IdleHours}}}}\t{{{{.WaitMinutes}}}}") } else { usual.to_owned() };
    let list = ListLayout {
        headings: &[
            ("Account", heading.as_str()),
            ("Jobs", "JOBS"),
            ("DeviceHours", "DEVICE HOURS"),
            ("CPUHours", "CPU HOURS"),
            ("Idle", "IDLE"),
            ("EnergyKWh", "ENERGY KWH"),
            ("IdleHours", "IDLE HOURS"),
            ("WaitMinutes", "MEAN WAIT MINUTES"),
        ],
        columns: &columns,
        quiet: "{{.Account}}",
        may_drop: &[],
    };
    let rows = sums
        .into_iter()
        .map(|(key, sum)| {
            ListRow::new()
                .set("Account", key.join("/"))
                .set("IdleHours", format!("{:.2}", hours(sum.idle_millis())))
                .set("WaitMinutes", format!("{:.1}", sum.wait_minutes()))
                .set("Jobs", sum.jobs.to_string())
                .set("DeviceHours", format!("{:.2}", hours(sum.device_millis)))
                .set("CPUHours", format!("{:.2}", hours(sum.cpu_millis)))
                .set(
                    "Idle",
                    Some(sum.idle()).filter(|idle| !idle.is_empty()).map(|idle| format!("{idle}%")).unwrap_or_default(),
                )
                .set("EnergyKWh", format!("{:.3}", sum.energy()))
        })
        .collect();
    list.print(cx.printer, args.format.as_deref(), false, false, rows)?;
    Ok(Exit::OK)
}

const BUDGET_LIST: ListLayout<'_> = ListLayout {
    headings: &[
        ("Kind", "KIND"),
        ("Account", "ACCOUNT"),
        ("DeviceHours", "DEVICE HOURS"),
        ("Used", "USED"),
        ("Reserved", "RESERVED"),
        ("Left", "LEFT"),
        ("Renews", "RENEWS"),
    ],
    columns: "{{.Kind}}\t{{.Account}}\t{{.DeviceHours}}\t{{.Used}}\t{{.Reserved}}\t{{.Left}}\t{{.Renews}}",
    quiet: "{{.Account}}",
    may_drop: &[],
};

/// Shows what is left of the device hours in the current period.
async fn budgets(cx: &Context, format: Option<&str>) -> CommandResult {
    let budgets: Vec<DeviceBudget> = cx.client.get("/hoist/v1/usage/budgets").read().await?;
    let rows = budgets.iter().map(|budget| {
        [
            budget.kind.to_string(),
            budget.name.clone(),
            format!("{:.3}", budget.hours),
            format!("{:.3}", budget.used_hours),
            format!("{:.3}", budget.reserved_hours),
            format!("{:.3}", budget.left_hours().max(0.0)),
            budget.renews.strftime("%Y-%m-%d").to_string(),
        ]
    });

    if format == Some("csv") {
        cx.printer.line("kind,account,device_hours,used,reserved,left,renews")?;
        for values in rows {
            cx.printer.line(values.map(|value| cell(&value)).join(","))?;
        }
        return Ok(Exit::OK);
    }

    let rows = rows.map(|values| {
        BUDGET_LIST.headings.iter().zip(values).fold(ListRow::new(), |row, ((field, _), value)| row.set(field, value))
    });
    BUDGET_LIST.print(cx.printer, format, false, false, rows.collect())?;
    Ok(Exit::OK)
}

/// Formats text as a CSV cell. Text that looks like a formula is escaped, so that spreadsheets do not evaluate it.
fn cell(text: &str) -> String {
    let formula = text.len() > 1 && text.starts_with(['=', '+', '-', '@', '\t', '\r']);
    let text = if formula { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', '"', '\n', '\r']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn csv_cells_escape_formulas() {
        let cells = ["ann", "-", "=cmd|x", "@SUM(1)", "a,\"b\"", "+1,2"].map(cell);
        assert_eq!(cells, ["ann", "-", "'=cmd|x", "'@SUM(1)", "\"a,\"\"b\"\"\"", "\"'+1,2\""]);
    }
}
