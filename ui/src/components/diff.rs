//! Line-based diff view, with changed words highlighted.

use kvorum_admin_api::format;
use kvorum_ui_logic::components::diff::{COMPARED_MAX, DiffLine, LinePart, compare};
use leptos::prelude::*;

/// Diff of two texts. `label` is its accessible name.
#[component]
pub(crate) fn Diff(before: String, after: String, label: &'static str) -> impl IntoView {
    if before == after {
        return view! { <p class="empty-text">"No changes."</p> }.into_any();
    }
    if before.lines().count() + after.lines().count() > COMPARED_MAX {
        return view! { <p class="empty-text">"Too large to compare."</p> }.into_any();
    }

    let lines = compare(&before, &after).into_iter().map(line);
    view! { <div class="diff" role="group" aria-label=label tabindex="0">{lines.collect_view()}</div> }
        .into_any()
}

fn line(line: DiffLine) -> AnyView {
    match line {
        DiffLine::Same(text) => view! { <span>{text}</span> }.into_any(),
        DiffLine::Removed(parts) => view! { <del>{view_parts(parts)}</del> }.into_any(),
        DiffLine::Added(parts) => view! { <ins>{view_parts(parts)}</ins> }.into_any(),
        DiffLine::Gap(lines) => {
            let lines = format::plural(lines as u64, "unchanged line", "unchanged lines");
            view! { <i>{lines}</i> }.into_any()
        }
    }
}

fn view_parts(parts: Vec<LinePart>) -> Vec<AnyView> {
    let part = |part| match part {
        LinePart::Plain(text) => text.into_any(),
        LinePart::Changed(text) => view! { <mark>{text}</mark> }.into_any(),
        LinePart::Gap(chars) => {
            let chars = format::count(chars as u64);
            view! { <i>" … "{chars}" unchanged characters … "</i> }.into_any()
        }
    };
    parts.into_iter().map(part).collect()
}
