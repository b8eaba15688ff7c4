//! Why writes are slow, for the pages that do not open with that.

use leptos::prelude::*;

use crate::charts::history::HistoryContext;

/// Empty unless writes were slow in the displayed range. The history needs the series of `slowness::diagnose`.
#[component]
pub(crate) fn SlownessNotice() -> impl IntoView {
    let finding = expect_context::<HistoryContext>().select(|members| members.diagnosis().finding);
    let notice = move || {
        let finding = Some(finding.get()).filter(|finding| finding.verdict.is_bad())?;
        Some(view! { <p class="inline-notice"><span>{finding.text}</span></p> })
    };
    notice.into_any()
}
