//! Summary of the disks. Each member has its own, so every tile shows the one that is worst off.

use std::cmp::Reverse;

use kvorum_admin_api::health::Severity;
use kvorum_admin_api::{DiskReport, HistoryPoint, Latency, explain, format};
use kvorum_ui_logic::charts::chart_span;
use kvorum_ui_logic::charts::lines::{Line, Members, Quantile, member_name};
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::components::tile::Stat;
use leptos::prelude::*;

use super::members::{Disks, ratio};
use crate::charts::history::HistoryContext;
use crate::components::{PressureNotice, Tile, UsageBar, sparkline};
use crate::last_response;

const DAY_S: f64 = 86_400.0;

/// Shortest range from which a day is extrapolated. In a shorter one, a single flush would dominate.
const DAILY_SPAN_MIN_MS: u64 = 600_000;

#[component]
pub(super) fn DiskTiles(disks: Disks) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let trend = move |line: Signal<Line>| {
        move || line.with(|line| sparkline(&line.points, history.time.get()))
    };

    let slowest = history.select(|members| members.slowest(Latency::Fsync));
    let fsync_stat = Signal::derive(move || worst(slowest.get(), Unit::Millis, "p99"));
    let fsync = history.line(|members| members.latency("", "", Latency::Fsync, Quantile::P99));

    let syncs = history.select(|members| highest_mean(members, |point| Some(point.syncs_per_s)));
    let operations_stat = Signal::derive(move || worst(syncs.get(), Unit::Frequency, ""));
    let operations = history.line(|members| {
        let line = members.max("", "", &|point| Some(point.syncs_per_s));
        members.smooth(vec![line]).pop().unwrap_or_default()
    });

    let written =
        history.select(|members| highest_mean(members, |point| Some(point.written_bytes_per_s)));
    let throughput_stat =
        Signal::derive(move || worst(written.get(), Unit::BytesPerSecond, "written"));
    let throughput =
        history.line(|members| members.max("", "", &|point| Some(point.written_bytes_per_s)));

    let daily = Signal::derive(move || {
        if history.time.get().span_ms < DAILY_SPAN_MIN_MS {
            return Stat::new("–", "needs 10 min of data");
        }

        let per_day = written.get().map(|(_, mean)| mean * DAY_S);
        let per_year = per_day
            .map(|per_day| format!("{} of flash wear a year", Unit::Bytes.show(per_day * 365.0)));
        Stat::measured(
            per_day,
            Unit::Bytes,
            "at this rate",
            per_year.unwrap_or_default(),
        )
    });

    let reports = last_response::response(disks.state);
    let fullest = Memo::new(move |_| {
        let (reports, selected) = (reports.get()?, history.member.get());
        let shown = reports.iter().filter(|member| {
            selected
                .as_ref()
                .is_none_or(|name| *name == member_name(member))
        });
        let disks = shown.filter_map(|member| member.report());
        disks
            .max_by_key(|disk| {
                (
                    explain::predict_full_disk(disk).0,
                    Reverse(disk.disk_free_bytes),
                )
            })
            .cloned()
    });
    let used = Signal::derive(move || {
        fullest.get().map_or(0.0, |disk| {
            ratio(
                disk.disk_size_bytes.saturating_sub(disk.disk_free_bytes),
                disk.disk_size_bytes,
            )
        })
    });

    view! {
        <p class="muted small">"Over "{move || chart_span::label(history.time.get().span_ms)}", for the member that is worst off. Rates are means."</p>
        <PressureNotice/>
        <div class="tiles">
            <Tile name="Fsync latency" stat=fsync_stat>{trend(fsync)}</Tile>
            <Tile name="Fsyncs" stat=operations_stat>{trend(operations)}</Tile>
            <Tile name="Throughput" stat=throughput_stat>{trend(throughput)}</Tile>
            <Tile name="Written per day" stat=daily/>
            <Tile name="Space" stat=Signal::derive(move || fullest.get().map(space).unwrap_or_default())>
                <UsageBar label="Usage of the fullest file system" used allocated=used/>
            </Tile>
        </div>
    }
    .into_any()
}

/// Returns the name and the mean of the member whose mean is highest.
fn highest_mean(
    members: Members<'_>,
    value: fn(&HistoryPoint) -> Option<f64>,
) -> Option<(String, f64)> {
    let lines = members.each(value).into_iter();
    let means = lines.filter_map(|line| line.mean().map(|mean| (line.name, mean)));
    means.max_by(|a, b| a.1.total_cmp(&b.1))
}

/// Shows the value of the member that is worst off, with its name.
fn worst(member: Option<(String, f64)>, unit: Unit, suffix: &str) -> Stat {
    match member {
        Some((name, value)) => Stat::measured(Some(value), unit, suffix, format!("on {name}")),
        None => Stat::new("–", "none recorded"),
    }
}

/// Returns the free space with a short forecast. The member's card below has the whole sentence.
fn space(disk: DiskReport) -> Stat {
    let (severity, _) = explain::predict_full_disk(&disk);
    let limits = [
        ("quota", disk.quota_full_in_s),
        ("disk", disk.disk_full_in_s),
    ];
    let soonest = limits
        .into_iter()
        .filter_map(|(limit, in_s)| Some((in_s?, limit)))
        .min();

    let forecast = match soonest {
        _ if disk.is_full || disk.has_alarm => "full; writes are rejected".to_owned(),
        Some((in_s, limit)) => format!(
            "{limit} full in about {}",
            format::approximate_duration(in_s)
        ),
        None if disk.is_growth_unknown => "forecast needs 10 min of data".to_owned(),
        None => disk.forecast_horizon_s.map_or_else(
            || "not growing".to_owned(),
            |horizon_s| {
                format!(
                    "not full within {}",
                    format::approximate_duration(horizon_s)
                )
            },
        ),
    };
    Stat {
        severity: Some(severity).filter(|severity| *severity != Severity::Good),
        ..Stat::measured(
            Some(disk.disk_free_bytes as f64),
            Unit::Bytes,
            "free",
            forecast,
        )
    }
}
