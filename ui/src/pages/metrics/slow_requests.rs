//! Table of slow requests from all members, with client and latency breakdown.

use kvorum_admin_api::{
    ByteString, ClientOrigin, CommitStages, MemberReport, SlowRequest, endpoints, format,
};
use leptos::prelude::*;

use crate::api;
use crate::charts::history::{member_name, missing};
use crate::components::{MissingMembers, PolledView, Timestamp};
use crate::keys_url::KeysUrl;
use crate::last_response::{self, use_polled_value};
use crate::polling::poll_while_mounted;
use crate::text::bytes;

const REFRESH_MS: u32 = 10_000;
/// Maximum number of table rows.
const ROWS_MAX: usize = 100;
/// Stages below this share of the total latency are omitted.
const STAGE_SHARE_MIN: f64 = 0.05;

/// Slow requests with the name of the member that served them, newest first.
type SlowRequestList = Vec<(String, SlowRequest)>;

#[component]
pub(super) fn SlowRequests() -> impl IntoView {
    let refresh = RwSignal::new(0);
    poll_while_mounted(refresh, REFRESH_MS);
    let state = use_polled_value(Memo::new(|_| ()), refresh, |()| {
        api::get(endpoints::ListSlowRequests)
    });
    let status = last_response::status(state);
    let response = last_response::response(state);
    let missing_members = Memo::new(move |_| {
        let response = response.get();
        response.map_or_else(Vec::new, |members| missing(&members))
    });

    // The memo re-renders the table only when it changes, which preserves the focus.
    let slow = Memo::new(move |_| {
        response
            .get()
            .map_or_else(Vec::new, |members| merge(&members))
    });

    view! {
        <section class="card">
            <h2>"Slow requests"</h2>
            <PolledView status refresh lines=6>
                <MissingMembers missing=missing_members/>
                {move || slow.with(table)}
            </PolledView>
        </section>
    }
    .into_any()
}

fn merge(members: &[MemberReport<Vec<SlowRequest>>]) -> SlowRequestList {
    let member_requests = |member: &MemberReport<Vec<SlowRequest>>| {
        let name = member_name(member);
        let requests = member.report().cloned().unwrap_or_default();
        requests
            .into_iter()
            .map(move |request| (name.clone(), request))
    };
    let mut merged: SlowRequestList = members.iter().flat_map(member_requests).collect();
    merged.sort_by_key(|(_, request)| std::cmp::Reverse(request.unix_ms));
    merged.truncate(ROWS_MAX);
    merged
}

fn table(slow: &SlowRequestList) -> AnyView {
    if slow.is_empty() {
        return view! {
            <p class="muted">"No slow requests recorded."</p>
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
                    <th scope="col" class="number">"Duration"</th>
                    <th scope="col">"Breakdown"</th>
                </tr>
            </thead>
            <tbody>{slow.iter().map(row).collect_view()}</tbody>
        </table>
    }
    .into_any()
}

fn row((member, request): &(String, SlowRequest)) -> impl IntoView + use<> {
    let error = request.error.clone();
    let error = error.map(|error| view! { <span class="failed">"failed: "{error}</span> });
    let (client, user_agent) = describe_client(&request.client);
    view! {
        <tr>
            <td><Timestamp unix_ms=request.unix_ms/></td>
            <td><b>{member.clone()}</b></td>
            <td class="wrap">{request.method.clone()}" "{range(request)}{error}</td>
            <td class="wrap">{client}" "<span class="muted small">{user_agent}</span></td>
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

/// Lists the significant stages of a write, in pipeline order.
fn describe_stages(request: &SlowRequest) -> String {
    let Some(stages) = request.stages else {
        return "not recorded".to_owned();
    };

    let CommitStages {
        waiting,
        log_sync,
        replication,
        apply,
    } = stages;
    let stages = [
        ("queue", waiting),
        ("WAL fsync", log_sync),
        ("replication", replication),
        ("apply", apply),
    ];
    let listed = stages
        .into_iter()
        .filter(|(_, ms)| *ms >= request.duration_ms * STAGE_SHARE_MIN)
        .map(|(stage, ms)| format!("{stage} {}", format::millis(ms)));
    listed.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::MemberResponse;

    use super::*;

    fn request(unix_ms: u64) -> SlowRequest {
        SlowRequest {
            unix_ms,
            method: "Put".into(),
            key: ByteString::new(b"a"),
            range_end: None,
            client: ClientOrigin::default(),
            duration_ms: 100.0,
            stages: Some(CommitStages {
                waiting: 0.2,
                log_sync: 90.0,
                replication: 9.5,
                apply: 0.3,
            }),
            error: None,
        }
    }

    #[test]
    fn merges_members_by_time() {
        let member = |name: &str, times: &[u64]| MemberReport {
            member_id: kvorum_admin_api::MemberId(1),
            member_name: name.into(),
            is_self: false,
            response: MemberResponse::Report(times.iter().copied().map(request).collect()),
        };
        let merged = merge(&[member("a", &[9, 3]), member("b", &[5])]);
        let order: Vec<_> = merged
            .iter()
            .map(|(name, request)| (&**name, request.unix_ms))
            .collect();
        assert_eq!(order, [("a", 9), ("b", 5), ("a", 3)]);
    }

    #[test]
    fn omits_insignificant_stages() {
        assert_eq!(
            describe_stages(&request(0)),
            "WAL fsync 90.0 ms, replication 9.50 ms"
        );
    }
}
