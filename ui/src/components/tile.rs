//! Tile with one number, and the sparkline that shows its trend.

use kvorum_admin_api::health::Severity;
use kvorum_ui_logic::charts::plot::{self, HEIGHT, PlotRange, Points, TimeRange, WIDTH};
use kvorum_ui_logic::components::tile::Stat;
use leptos::prelude::*;

/// Space above the highest point of a sparkline, as a factor of its value.
const HEADROOM: f64 = 1.15;

/// Tile for a row of class `tiles`. It is a link if it has an `href`, and `children` are drawn along its bottom edge.
#[component]
pub(crate) fn Tile(
    name: &'static str,
    #[prop(into)] stat: Signal<Stat>,
    #[prop(optional, into)] href: Option<Signal<String>>,
    #[prop(optional)] children: Option<Children>,
) -> impl IntoView {
    let stat = Memo::new(move |_| stat.get());
    let text = move |pick: fn(&Stat) -> &String| move || stat.with(|stat| pick(stat).clone());
    let level = move || stat.with(|stat| stat.severity.map(Severity::word));

    let content = view! {
        <span class="tile-name">{name}</span>
        <span class="stat" data-level=move || stat.with(|stat| stat.value_severity.map(Severity::word))>{text(|stat| &stat.value)}" "<small>{text(|stat| &stat.unit)}</small></span>
        <span class="tile-note" data-level=level>{text(|stat| &stat.note)}</span>
        {children.map(|children| view! { <span class="tile-trend">{children()}</span> })}
    };
    match href {
        Some(href) => view! { <a class="card tile" href=href>{content}</a> }.into_any(),
        None => view! { <div class="card tile">{content}</div> }.into_any(),
    }
}

/// Draws a line from zero to its peak, without axes. It is decoration beside a number, so screen readers skip it.
pub(crate) fn sparkline(points: &Points, time: TimeRange) -> AnyView {
    scaled_sparkline(points, time, plot::peak([points], time))
}

/// Like [`sparkline`], with a given `peak`, so that several lines can be compared.
pub(crate) fn scaled_sparkline(points: &Points, time: TimeRange, peak: f64) -> AnyView {
    let top = (peak * HEADROOM).max(f64::MIN_POSITIVE);
    let range = PlotRange { time, top };
    view! {
        <svg class="sparkline" viewBox=format!("0 0 {WIDTH} {HEIGHT}") preserveAspectRatio="none" aria-hidden="true">
            <path class="area" d=plot::area(points, range)/>
            <path class="stroke" d=plot::line(points, range)/>
        </svg>
    }
    .into_any()
}
