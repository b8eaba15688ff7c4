//! Public certificate of the console.

use kvorum_admin_api::PublicCertificateStatus;
use kvorum_admin_api::format;
use kvorum_ui_logic::components::form::sentence;
use leptos::prelude::*;

use super::issued::ExpiryTime;
use crate::live_context::use_live;

#[component]
pub(super) fn PublicCertificateCard(public: PublicCertificateStatus) -> impl IntoView {
    let PublicCertificateStatus {
        names,
        directory_url,
        ordering,
        not_after_unix_s,
        next_attempt_unix_s,
        failures,
        last_error,
    } = public;
    let expires = match not_after_unix_s {
        Some(unix_s) => view! { <ExpiryTime unix_s/> }.into_any(),
        None => {
            view! { <span class="muted">"not issued yet; using the cluster certificate"</span> }
                .into_any()
        }
    };

    let next = if ordering {
        view! { "now" }.into_any()
    } else {
        view! { <Countdown unix_s=next_attempt_unix_s/> }.into_any()
    };
    let error_notice = last_error.filter(|_| failures > 0).map(|error| {
        let attempts = format::plural(u64::from(failures), "attempt", "attempts");
        view! {
            <p class="form-error">{attempts} " failed. " {sentence(&error)}</p>
        }
    });

    view! {
        <section class="card public">
            <h2>"Public console certificate"</h2>
            <dl class="facts">
                <div><dt>"Domains"</dt><dd>{names.join(", ")}</dd></div>
                <div><dt>"ACME directory"</dt><dd><code>{directory_url}</code></dd></div>
                <div><dt>"Expires"</dt><dd>{expires}</dd></div>
                <div><dt>"Next attempt"</dt><dd>{next}</dd></div>
            </dl>
            {error_notice}
        </section>
    }
}

/// Time remaining until a future event.
#[component]
fn Countdown(unix_s: i64) -> impl IntoView {
    let clock_ms = use_live().clock_ms;
    let unix_ms = unix_s.saturating_mul(1000);
    let text = move || match unix_ms.unsigned_abs().saturating_sub(clock_ms.get()) {
        0 => "soon".to_owned(),
        left => format!("in {}", format::duration(left / 60_000 * 60_000)),
    };
    view! { <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time> }
}
