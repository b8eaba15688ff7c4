//! Table of the slowest requests from all members, with client and latency breakdown.

use kvorum_admin_api::{ByteString, ClientOrigin, SlowRequest, endpoints, format};
use kvorum_ui_logic::keys_url::KeysUrl;
use kvorum_ui_logic::pages::metrics::slow_requests::{SlowRequestList, describe_stages, merge};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::charts::history::HistoryContext;
use crate::components::{PolledView, Timestamp};
use crate::loader::{Loader, use_get};

const REFRESH_MS: u32 = 10_000;

#[component]
pub(super) fn SlowRequests() -> impl IntoView {
    let Loader {
        last: response,
        status,
    } = use_get(endpoints::ListSlowRequests).poll(REFRESH_MS);

    // The memo re-renders the table only when it changes, which preserves the focus.
    let history: HistoryContext = expect_context();
    let slow = Memo::new(move |_| {
        let (span, member) = (history.span.get(), history.member.get());
        let now_ms = history.time.get().end_ms;
        response.get().map_or_else(Vec::new, |members| {
            merge(&members, member.as_deref(), span, now_ms)
        })
    });

    view! {
        <section class="card">
            <h2>"Slowest requests"</h2>
            <PolledView status lines=1>
                {move || slow.with(table)}
            </PolledView>
        </section>
    }
    .into_any()
}

fn table(slow: &SlowRequestList) -> AnyView {
    if slow.is_empty() {
        return view! {
            <p class="muted">"None is recorded for this range. A member keeps up to 100 slow reads and 100 slow writes until it restarts."</p>
        }
        .into_any();
    }
    view! {
        <table class="table stacked">
            <thead>
                <tr>
                    <th scope="col">"Time"</th>
                    <th scope="col">"Member"</th>
                    <th scope="col">"Request"</th>
                    <th scope="col">"Client"</th>
                    <th scope="col" class="number" title="Request and response">"Size"</th>
                    <th scope="col" class="number">"Duration"</th>
                    <th scope="col" title="Each stage includes the time spent waiting for a CPU">"Breakdown"</th>
                </tr>
            </thead>
            <tbody>{slow.iter().map(row).collect_view()}</tbody>
        </table>
    }
    .into_any()
}

fn row((member, request): &(String, SlowRequest)) -> impl IntoView + use<> {
    let error = request
        .error
        .clone()
        .map(|error| view! { <span class="failed">"failed: "{error}</span> });
    let (client, user_agent) = describe_client(&request.client);
    view! {
        <tr>
            <td><Timestamp unix_ms=request.unix_ms/></td>
            <td><b>{member.clone()}</b></td>
            <td class="wrap">{request.method.clone()}" "{range(request)}{error}</td>
            <td class="wrap">{client}" "<span class="muted small">{user_agent}</span></td>
            <td class="number">{request.bytes.map_or_else(|| "–".to_owned(), format::bytes)}</td>
            <td class="number">{format::millis(request.duration_ms)}</td>
            <td class="wrap">{describe_stages(request)}</td>
        </tr>
    }
}

/// Renders the request's key range, as a link if the Keys page can display it.
fn range(request: &SlowRequest) -> Option<AnyView> {
    let key = request.key.bytes();
    let end = request.range_end.as_ref().map(ByteString::bytes);
    if key.is_empty() && end.is_none() {
        return None;
    }

    let text = bytes::range(&key, end.as_deref());
    let page = match end {
        None => Some(KeysUrl::default().open(&key)),
        Some(end) if end == bytes::prefix_end(&key) => Some(KeysUrl::default().under(&key)),
        Some(_) => None,
    };
    Some(match page {
        Some(page) => view! { <a href=page.href() class="key">{text}</a> }.into_any(),
        None => view! { <span class="key">{text}</span> }.into_any(),
    })
}

/// Returns the client's user and address, and its user agent.
fn describe_client(client: &ClientOrigin) -> (String, String) {
    let origin = match (client.user.as_str(), client.address.as_str()) {
        ("", "") => "internal".to_owned(),
        ("", address) => address.to_owned(),
        (user, "") => user.to_owned(),
        (user, address) => format!("{user}, {address}"),
    };
    (origin, client.user_agent.clone())
}
