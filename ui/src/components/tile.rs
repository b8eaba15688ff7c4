//! Tile with one number, and the sparkline that shows its trend.

use kvorum_admin_api::health::Severity;
use leptos::prelude::*;

use crate::charts::plot::{self, HEIGHT, PlotRange, Points, TimeRange, Unit, WIDTH};

/// Space above the highest point of a sparkline, as a factor of its value.
const HEADROOM: f64 = 1.15;

/// Content of a tile.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Stat {
    pub(crate) value: String,
    /// Shown smaller after the value.
    pub(crate) unit: String,
    /// Line below the value.
    pub(crate) note: String,
    /// State that colors the note; `None` if there is nothing to point out.
    pub(crate) severity: Option<Severity>,
}

impl Stat {
    pub(crate) fn new(value: impl Into<String>, note: impl Into<String>) -> Self {
        Self {
            value: value.into(),
            note: note.into(),
            ..Self::default()
        }
    }

    /// Shows a measured value with its unit and `suffix`, or a dash if there is none.
    pub(crate) fn measured(value: Option<f64>, unit: Unit, suffix: &str, note: String) -> Self {
        let Some(value) = value else {
            return Self::new("–", note);
        };

        let text = unit.show(value);
        let (number, unit) = text.split_once(' ').unwrap_or((&text, ""));
        Self {
            unit: format!("{unit} {suffix}").trim().to_owned(),
            ..Self::new(number, note)
        }
    }

    /// Colors the note as a warning if `is_warning` is set.
    pub(crate) fn warn_if(self, is_warning: bool) -> Self {
        Self {
            severity: is_warning.then_some(Severity::Warning),
            ..self
        }
    }
}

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
        <span class="stat">{text(|stat| &stat.value)}" "<small>{text(|stat| &stat.unit)}</small></span>
        <span class="tile-note" data-level=level title=text(|stat| &stat.note)>{text(|stat| &stat.note)}</span>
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
