//! Line chart made of SVG paths and HTML labels. All charts on a page share the time axis, the cursor and the zoom.

use kvorum_admin_api::format;
use leptos::ev::PointerEvent;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::Element;

use crate::charts::lines::Line;
use crate::charts::plot::{self, HEIGHT, Mark, PlotRange, TimeRange, Unit, WIDTH};
use crate::charts::time_axis::TimeTick;

/// Shortest drag that zooms, as a fraction of the width.
const DRAG_MIN: f64 = 0.01;

/// State shared by all charts on a page, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct ChartGroup {
    pub(crate) time: Memo<TimeRange>,
    /// Labels of the time axis.
    pub(crate) ticks: Memo<Vec<TimeTick>>,
    pub(crate) marks: Memo<Vec<Mark>>,
    /// Position of the cursor as a fraction of the width.
    pub(crate) cursor: RwSignal<Option<f64>>,
    /// Formatted time under the cursor.
    pub(crate) cursor_label: Memo<Option<String>>,
    /// Position at which the current drag started, as a fraction of the width.
    pub(crate) drag_start: RwSignal<Option<f64>>,
    /// See `HistoryContext::zoom`.
    pub(crate) zoom: Callback<Option<(u64, u64)>>,
}

impl ChartGroup {
    /// Returns the left and right edge of the current drag, unless it is so short that it is a click.
    fn selection(self) -> Option<(f64, f64)> {
        let (start, end) = (self.drag_start.get()?, self.cursor.get()?);
        ((start - end).abs() >= DRAG_MIN).then_some((start.min(end), start.max(end)))
    }

    fn start_drag(self, event: &PointerEvent) {
        if event.button() != 0 {
            return;
        }

        self.cursor.set(pointer_fraction(event));
        self.drag_start.set(pointer_fraction(event));
        if let Some(plot) = plot_element(event) {
            // Lets the drag continue outside the chart. Fails only if the pointer is no longer active.
            let _ = plot.set_pointer_capture(event.pointer_id());
        }
    }

    /// Zooms into the selection, if there is one.
    fn finish_drag(self) {
        let selection = untrack(|| self.selection());
        self.drag_start.set(None);
        if let Some((left, right)) = selection {
            let time = self.time.get_untracked();
            self.zoom.run(Some((
                time.time_at(left) / 1000,
                time.time_at(right).div_ceil(1000),
            )));
        }
    }

    /// Returns the time under the cursor, or the end of the range if there is no cursor.
    fn selected_ms(self) -> u64 {
        let time = self.time.get();
        self.cursor
            .get()
            .map_or(time.end_ms, |fraction| time.time_at(fraction))
    }
}

/// Line chart of values over time.
#[component]
pub(crate) fn Chart(
    title: &'static str,
    note: &'static str,
    lines: Signal<Vec<Line>>,
    unit: Unit,
) -> impl IntoView {
    let group: ChartGroup = expect_context();
    let tops = Memo::new(move |_| {
        let time = group.time.get();
        lines.with(|lines| {
            let points = || lines.iter().map(|line| &line.points);
            (
                plot::peak(points(), time),
                plot::top_without_outliers(points(), time, unit),
            )
        })
    });
    let is_full_scale = RwSignal::new(false);
    let range = Memo::new(move |_| {
        let (peak, lower_top) = tops.get();
        PlotRange {
            time: group.time.get(),
            top: lower_top
                .filter(|_| !is_full_scale.get())
                .unwrap_or(unit.top(peak)),
        }
    });
    let summary =
        Signal::derive(move || lines.with(|lines| summarize(title, lines, range.get().time, unit)));

    let scale = Signal::derive(move || {
        let top = range.get().top;
        let label = |fraction: f64| (fraction, format::plain(&unit.show(top * (1.0 - fraction))));
        vec![label(0.0), label(0.5), (1.0, "0".to_owned())]
    });
    let hovered = RwSignal::new(None);
    let series = move || {
        lines
            .with(|lines| series(lines, range.get(), hovered))
            .into_any()
    };
    let toggle = move || {
        let (peak, lower_top) = tops.get();
        let label = move || {
            if is_full_scale.get() {
                "Clip outliers".to_owned()
            } else {
                format!("▲ Show peak of {}", unit.show(peak))
            }
        };
        lower_top.map(|_| view! { <button class="ghost outlier-toggle" on:click=move |_| is_full_scale.update(|is| *is = !*is)>{label}</button> })
    };
    let legend =
        view! { <div class="legends"><Legend lines unit hovered/>{toggle}</div> }.into_any();
    let overlay = (move || lines.with(|lines| outlier_marks(lines, range.get(), unit))).into_any();
    view! { <ChartFrame title note summary scale legend overlay>{series}</ChartFrame> }.into_any()
}

/// Chart frame with title, legend, axes, event markers and cursor. `children` are SVG elements. `scale` holds
/// the value axis labels, each with its offset from the top as a fraction of the height.
#[component]
pub(crate) fn ChartFrame(
    title: &'static str,
    note: &'static str,
    summary: Signal<String>,
    scale: Signal<Vec<(f64, String)>>,
    legend: AnyView,
    /// HTML elements on top of the plot.
    #[prop(optional)]
    overlay: Option<AnyView>,
    children: Children,
) -> impl IntoView {
    let group: ChartGroup = expect_context();
    let cursor = group.cursor;
    let rule = |y: f64| view! { <path class="rule" d=format!("M0 {y}H{WIDTH}")/> };
    let mark = |mark: Mark| {
        let line = format!("M{:.1} 0V{HEIGHT}", mark.x);
        // A wide, invisible line enlarges the hover target.
        view! {
            <g class="event-mark">
                <title>{mark.title}</title>
                <path class="event-mark-area" d=line.clone()/>
                <path class="event-mark-line" d=line/>
            </g>
        }
    };

    let under_cursor = move || {
        cursor
            .get()
            .map(|fraction| format!("M{:.1} 0V{HEIGHT}", fraction * WIDTH))
    };
    let selection = move || {
        let (left, right) = group.selection()?;
        Some(format!(
            "M{:.1} 0H{:.1}V{HEIGHT}H{0:.1}Z",
            left * WIDTH,
            right * WIDTH
        ))
    };
    let axis_width = move || {
        let longest =
            scale.with(|scale| scale.iter().map(|(_, label)| label.chars().count()).max());
        format!("{}px", 8 + 7 * longest.unwrap_or(0).max(4))
    };
    let label = |(fraction, label): (f64, String)| {
        view! { <span class="tick" style:top=format!("{:.1}%", fraction * 100.0)>{label}</span> }
    };

    view! {
        <figure class="card chart">
            <figcaption>
                <h2>{title}</h2>
                <p class="muted small">{note}</p>
                {legend}
            </figcaption>
            <div
                class="plot"
                style:margin-left=axis_width
                on:pointerdown=move |event| group.start_drag(&event)
                on:pointerup=move |_| group.finish_drag()
                on:pointercancel=move |_| group.drag_start.set(None)
                on:pointermove=move |event| cursor.set(pointer_fraction(&event))
                on:pointerleave=move |_| cursor.set(None)
            >
                <svg viewBox=format!("0 0 {WIDTH} {HEIGHT}") preserveAspectRatio="none" role="img" aria-label=summary>
                    {[0.5, HEIGHT / 2.0, HEIGHT - 0.5].map(rule).into_iter().collect_view()}
                    {children()}
                    {move || group.marks.get().into_iter().map(mark).collect_view()}
                    <path class="selection" d=selection/>
                    <path class="cursor" d=under_cursor/>
                </svg>
                {overlay}
                {move || scale.get().into_iter().map(label).collect_view()}
                <TimeAxis/>
            </div>
        </figure>
    }
    .into_any()
}

/// Time axis labels and the time under the cursor.
#[component]
fn TimeAxis() -> impl IntoView {
    let group: ChartGroup = expect_context();
    let tick = |tick: TimeTick| {
        view! { <span style:left=format!("{:.2}%", tick.fraction * 100.0)>{tick.label}</span> }
    };
    let cursor_label = move || {
        let fraction = group.cursor.get()?;
        // Clamp the position so that the label stays inside the card.
        let left = format!("{:.2}%", fraction.clamp(0.12, 0.88) * 100.0);
        Some(view! { <b style:left=left>{group.cursor_label.get()}</b> })
    };

    view! {
        <div class="times" aria-hidden="true">
            {move || group.ticks.get().into_iter().map(tick).collect_view()}
            {cursor_label}
        </div>
    }
}

/// Returns a text alternative for screen readers.
fn summarize(title: &str, lines: &[Line], time: TimeRange, unit: Unit) -> String {
    let span = format::duration(time.span_ms);
    let mut text = format!("{title}, over {span}.");
    for line in lines {
        let now = plot::value_at(&line.points, time.end_ms);
        let now = now.map_or_else(|| "none".to_owned(), |now| unit.show(now));
        let peak = unit.show(plot::peak([&line.points], time));
        text += &format!(" {}: latest {now}, max {peak}.", line.name);
    }
    text
}

fn series(
    lines: &[Line],
    range: PlotRange,
    hovered: RwSignal<Option<usize>>,
) -> impl IntoView + use<> {
    // With more than two lines, the filled areas would obscure each other.
    let has_areas = lines.len() <= 2;
    let paths = |(index, line): (usize, &Line)| {
        let is_dimmed = move || hovered.get().is_some_and(|hovered| hovered != index);
        let area = has_areas.then(|| plot::area(&line.points, range));
        view! {
            <path class="area" class:dimmed=is_dimmed data-tone=line.tone d=area/>
            <path class="stroke" class:dimmed=is_dimmed data-tone=line.tone d=plot::line(&line.points, range)/>
        }
    };
    lines.iter().enumerate().map(paths).collect_view()
}

/// Marks each value that is cut off at the top edge.
fn outlier_marks(lines: &[Line], range: PlotRange, unit: Unit) -> impl IntoView + use<> {
    let mut marks = Vec::new();
    for line in lines {
        for (fraction, value) in plot::clipped(&line.points, range) {
            let title = format!("{}: {}", line.name, unit.show(value));
            let left = format!("{:.2}%", fraction * 100.0);
            marks.push(view! { <span class="outlier" data-tone=line.tone title=title style:left=left></span> });
        }
    }

    marks
}

/// Name of each line with its value at the cursor, or its latest value.
#[component]
fn Legend(lines: Signal<Vec<Line>>, unit: Unit, hovered: RwSignal<Option<usize>>) -> impl IntoView {
    let group: ChartGroup = expect_context();
    let entry = move |(index, line): (usize, &Line)| {
        let value = plot::value_at(&line.points, group.selected_ms());
        let value = value.map_or_else(|| "–".to_owned(), |value| unit.show(value));
        view! {
            <span class="legend" on:pointerenter=move |_| hovered.set(Some(index)) on:pointerleave=move |_| hovered.set(None)>
                <svg viewBox="0 0 18 4" aria-hidden="true"><path class="stroke" data-tone=line.tone d="M1 2H17"/></svg>
                {line.name.clone()}
                <b>{value}</b>
            </span>
        }
    };
    move || lines.with(|lines| lines.iter().enumerate().map(entry).collect_view())
}

fn plot_element(event: &PointerEvent) -> Option<Element> {
    event.current_target()?.dyn_into().ok()
}

/// Returns the pointer position as a fraction of the width, from 0 at the left edge to 1 at the right.
fn pointer_fraction(event: &PointerEvent) -> Option<f64> {
    let bounds = plot_element(event)?.get_bounding_client_rect();
    let fraction = (f64::from(event.client_x()) - bounds.left()) / bounds.width();
    fraction.is_finite().then(|| fraction.clamp(0.0, 1.0))
}
