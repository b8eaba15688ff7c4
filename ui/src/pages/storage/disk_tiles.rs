//! Summary of the disks. Each member has its own, so every tile shows the one that is worst off.

use std::cmp::Reverse;

use kvorum_admin_api::health::Severity;
use kvorum_admin_api::{DiskReport, explain, format};
use kvorum_ui_logic::charts::lines::{Line, member_name};
use kvorum_ui_logic::charts::plot::Unit;
use kvorum_ui_logic::components::tile::Stat;
use leptos::prelude::*;

use super::members::{Disks, ratio};
use crate::charts::history::HistoryContext;
use crate::components::{Tile, UsageBar, sparkline};
use crate::last_response;

const DAY_S: f64 = 86_400.0;

/// Shortest range from which a day is extrapolated. In a shorter one, a single flush would dominate.
const DAILY_SPAN_MIN_MS: u64 = 600_000;

#[component]
pub(super) fn DiskTiles(disks: Disks) -> impl IntoView {
    let history: HistoryContext = expect_context();
    let tile = move |name: &'static str, line: Signal<Line>, unit: Unit, suffix: &'static str| {
        let stat = Signal::derive(move || {
            line.with(|line| {
                let peak = line.values().reduce(f64::max);
                let note = peak.map(|peak| format!("peak {}", unit.show(peak)));
                Stat::measured(line.recent(), unit, suffix, note.unwrap_or_default())
            })
        });
        view! { <Tile name stat>{move || line.with(|line| sparkline(&line.points, history.time.get()))}</Tile> }
    };

    let fsync = history.line(|members| members.max("", "", &|point| Some(point.sync?.p99_ms)));
    let operations = history.line(|members| members.max("", "", &|point| Some(point.syncs_per_s)));
    let throughput =
        history.line(|members| members.max("", "", &|point| Some(point.written_bytes_per_s)));

    let by_member = history.by_member(|point| Some(point.written_bytes_per_s));
    let daily = Signal::derive(move || {
        if history.time.get().span_ms < DAILY_SPAN_MIN_MS {
            return Stat::new("–", "needs 10 min of data");
        }

        let per_day = by_member
            .with(|lines| lines.iter().filter_map(Line::mean).reduce(f64::max))
            .map(|mean| mean * DAY_S);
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
        <p class="muted small">"Typical values of the last minute, of the member that is worst off."</p>
        <div class="tiles">
            {tile("Fsync latency", fsync, Unit::Millis, "p99")}
            {tile("Operations", operations, Unit::Rate, "fsyncs/s")}
            {tile("Throughput", throughput, Unit::BytesPerSecond, "written")}
            <Tile name="Written per day" stat=daily/>
            <Tile name="Space" stat=Signal::derive(move || fullest.get().map(space).unwrap_or_default())>
                <UsageBar label="Usage of the fullest file system" used allocated=used/>
            </Tile>
        </div>
    }
    .into_any()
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
        None => "not growing".to_owned(),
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
