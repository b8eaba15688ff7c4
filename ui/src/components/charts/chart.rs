//! Line chart made of SVG paths and HTML labels. All charts on a page share the time axis, the cursor and the zoom.

use kvorum_admin_api::format;
use kvorum_ui_logic::charts::lines::Line;
use kvorum_ui_logic::charts::outages::Shade;
use kvorum_ui_logic::charts::plot::{self, HEIGHT, Mark, PlotRange, TimeRange, Unit, WIDTH};
use kvorum_ui_logic::charts::time_axis::{self, TimeTick};
use leptos::ev::PointerEvent;
use leptos::prelude::*;
use wasm_bindgen::JsCast;
use web_sys::Element;

use crate::charts::history::HistoryContext;
use crate::time_zone::offset_ms;

/// Shortest drag that zooms, as a fraction of the width.
const DRAG_MIN: f64 = 0.01;

/// Distance from the cursor within which the tooltip describes an event, in SVG units.
const MARK_REACH: f64 = 9.0;

/// State shared by all charts on a page, provided as a context.
#[derive(Clone, Copy)]
pub(crate) struct ChartGroup {
    pub(crate) time: Memo<TimeRange>,
    pub(crate) outages: Memo<Vec<Shade>>,
    /// Position of the cursor as a fraction of the width.
    pub(crate) cursor: RwSignal<Option<f64>>,
    /// Title of the chart under the pointer. Without one, the keyboard moves the cursor, and all charts have a tooltip.
    pub(crate) pointed: RwSignal<Option<&'static str>>,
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
    #[prop(optional)] note: &'static str,
    lines: Signal<Vec<Line>>,
    unit: Unit,
    /// Value above which the lines deserve attention.
    #[prop(optional_no_strip)]
    threshold: Option<f64>,
    /// Events to mark.
    #[prop(optional, into)]
    marks: Signal<Vec<Mark>>,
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
        let top = lower_top
            .filter(|_| !is_full_scale.get())
            .unwrap_or(unit.top(peak));
        // A threshold that is far above the values would flatten the lines, so only the legend names it.
        // A nearer one is drawn no higher than halfway up, which leaves room for the values that exceed it.
        let near_threshold = threshold.filter(|threshold| *threshold <= top * 5.0);
        PlotRange {
            time: group.time.get(),
            top: top.max(near_threshold.unwrap_or(0.0) * 2.0),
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
    let limit = move || {
        let y = HEIGHT * (1.0 - threshold? / range.get().top);
        (y >= 0.0).then(|| format!("M0 {y:.1}H{WIDTH}"))
    };
    let limit_legend = threshold.map(|threshold| {
let text = format!("threshold {}", format::plain(&unit.show(threshold)));
view! { <span class="legend"><i class="threshold"></i>{text}{move || limit().is_none().then_some(" ↑")}</span> }
});

    let values = move || {
        let value = |line: &Line| {
            let value = plot::value_at(&line.points, group.selected_ms())
                .map_or_else(|| "–".to_owned(), |value| unit.show(value));
            view! { <p class="legend"><i data-tone=line.tone></i>{line.name.clone()}<b>{value}</b></p> }
        };
        lines.with(|lines| lines.iter().map(value).collect_view())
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
        lower_top.map(|_| view! { <button class="ghost outlier-toggle" on:pointerdown=|event| event.stop_propagation() on:click=move |_| is_full_scale.update(|is| *is = !*is)>{label}</button> })
    };
    let legend =
        view! { <div class="legends"><Legend lines hovered/>{limit_legend}</div> }.into_any();
    let outliers = move || lines.with(|lines| outlier_marks(lines, range.get(), unit));
    let overlay = view! { {outliers}{toggle} }.into_any();
    view! {
        <ChartFrame title note summary scale legend overlay marks tooltip=values>
            {series}
            <path class="threshold" d=limit/>
        </ChartFrame>
    }
    .into_any()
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
    /// Values at the cursor.
    #[prop(into)]
    tooltip: ViewFn,
    /// HTML elements on top of the plot.
    #[prop(optional)]
    overlay: Option<AnyView>,
    #[prop(optional)] marks: Signal<Vec<Mark>>,
    children: Children,
) -> impl IntoView {
    let group: ChartGroup = expect_context();
    let cursor = group.cursor;
    let rule = |y: f64| view! { <path class="rule" d=format!("M0 {y}H{WIDTH}")/> };
    let mark = |mark: Mark| {
        let left = format!("{:.2}%", mark.x / WIDTH * 100.0);
        view! { <span class="event-mark" data-level=mark.severity.word() style:left=left><i class="dot"></i></span> }
    };

    let pointer_top = RwSignal::new(0.0);
    let point = move |event: PointerEvent| {
        cursor.set(pointer_fraction(&event));
        group.pointed.set(Some(title));
        let bounds = plot_element(&event).map(|plot| plot.get_bounding_client_rect());
        pointer_top.set(bounds.map_or(0.0, |bounds| f64::from(event.client_y()) - bounds.top()));
    };
    let leave = move |_| {
        cursor.set(None);
        group.pointed.set(None);
        pointer_top.set(0.0);
    };
    let has_tooltip = Memo::new(move |_| {
        cursor.get().is_some() && group.pointed.get().is_none_or(|pointed| pointed == title)
    });
    let tooltip = move || {
        has_tooltip
            .get()
            .then(|| view! { <Tooltip top=pointer_top marks values=tooltip.run()/> })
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
                {legend}
                {(!note.is_empty()).then(|| view! { <p class="muted small">{note}</p> })}
            </figcaption>
            <div
                class="plot"
                style:margin-left=axis_width
                on:pointerdown=move |event| group.start_drag(&event)
                on:pointerup=move |_| group.finish_drag()
                on:pointercancel=move |_| group.drag_start.set(None)
                on:pointermove=point
                on:pointerleave=leave
            >
                <svg viewBox=format!("0 0 {WIDTH} {HEIGHT}") preserveAspectRatio="none" role="img" aria-label=summary>
                    {[0.5, HEIGHT / 2.0, HEIGHT - 0.5].map(rule).into_iter().collect_view()}
                    {children()}
                    <path class="selection" d=selection/>
                    <path class="cursor" d=under_cursor/>
                </svg>
                {move || group.outages.get().into_iter().map(shade).collect_view()}
                {overlay}
                {move || marks.get().into_iter().map(mark).collect_view()}
                {move || scale.get().into_iter().map(label).collect_view()}
                <TimeAxis/>
                {tooltip}
            </div>
        </figure>
    }
    .into_any()
}

fn shade(outage: Shade) -> impl IntoView {
    let (left, width) = (
        format!("{:.2}%", outage.left),
        format!("{:.2}%", outage.width),
    );
    view! { <span class="outage" style:left=left style:width=width></span> }
}

/// Time, values and events at the cursor. `top` is the pointer's distance from the top of the plot, in pixels.
#[component]
fn Tooltip(top: RwSignal<f64>, marks: Signal<Vec<Mark>>, values: AnyView) -> impl IntoView {
    let group: ChartGroup = expect_context();
    let fraction = move || group.cursor.get().unwrap_or_default();
    let events = move || {
        let marks = marks.get().into_iter();
        let near = marks.filter(|mark| (mark.x - fraction() * WIDTH).abs() < MARK_REACH);
        near.map(|mark| view! { <p class="tooltip-event" data-level=mark.severity.word()>{mark.title}</p> }).collect_view()
    };
    let outages = move || {
        let (percent, reach) = (fraction() * 100.0, MARK_REACH / WIDTH * 100.0);
        let outages = group.outages.get().into_iter();
        let near = outages.filter(move |outage| {
            (-reach..outage.width + reach).contains(&(percent - outage.left))
        });
        near.map(
            |outage| view! { <p class="tooltip-event" data-level="critical">{outage.title}</p> },
        )
        .collect_view()
    };

    view! {
        <div
            class="tooltip"
            class:flipped=move || fraction().gt(&0.5)
            style:left=move || format!("{:.2}%", fraction() * 100.0)
            style:top=move || format!("{}px", top.get())
        >
            <p class="muted">{group.cursor_label}</p>
            {values}
            {outages}
            {events}
        </div>
    }
}

/// Labels of the displayed time range, for the bottom edge of the parent element.
#[component]
pub(crate) fn TimeAxis() -> impl IntoView {
    let time = expect_context::<HistoryContext>().time;
    let tick = |tick: TimeTick| {
        view! { <span style:left=format!("{:.2}%", tick.fraction * 100.0)>{tick.label}</span> }
    };
    let ticks = move || {
        let time = time.get();
        let ticks = time_axis::ticks(time, time_axis::tick_s(time.span_ms), offset_ms);
        ticks.into_iter().map(tick).collect_view()
    };
    view! { <div class="times" aria-hidden="true">{ticks}</div> }
}

/// Returns a text alternative for screen readers.
fn summarize(title: &str, lines: &[Line], time: TimeRange, unit: Unit) -> String {
    let span = format::duration(time.span_ms);
    let mut text = format!("{title}, over {span}.");
    for line in lines {
        if line.values().next().is_none() {
            text += &format!(" {}: no data.", line.name);
            continue;
        }

        let now = plot::value_at(&line.points, time.end_ms)
            .map_or_else(|| "none".to_owned(), |now| unit.show(now));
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
    let has_areas = lines
        .iter()
        .filter(|line| line.values().any(|value| value > 0.0))
        .count()
        <= 2;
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

/// Name of each line. Pointing at one dims the others.
#[component]
fn Legend(lines: Signal<Vec<Line>>, hovered: RwSignal<Option<usize>>) -> impl IntoView {
    let entry = move |(index, line): (usize, &Line)| {
        view! {
            <span class="legend" on:pointerenter=move |_| hovered.set(Some(index)) on:pointerleave=move |_| hovered.set(None)>
                <i data-tone=line.tone></i>
                {line.name.clone()}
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
