//! Slow requests of all members: when, what, by whom, and which part took the time.

use kvorum_console_api::{
    ByteString, ClientOrigin, CommitStages, MemberReport, SlowRequest, format,
};
use leptos::prelude::*;

use crate::api;
use crate::charts::history::{member_name, missing};
use crate::components::{Answered, MissingMembers, Moment};
use crate::keys_url::KeysUrl;
use crate::last_answer::{self, use_repeated_value};
use crate::polling::repeat_while_open;
use crate::text::bytes;

const REFRESH_MS: u32 = 10_000;
/// Number of requests in the table.
const SHOWN: usize = 100;
/// Parts of the time below this share are not listed.
const PART_MIN: f64 = 0.05;

/// Requests of all members with the names of these, newest first.
type Slow = Vec<(String, SlowRequest)>;

#[component]
pub(super) fn SlowRequests() -> impl IntoView {
    let again = RwSignal::new(0);
    repeat_while_open(again, REFRESH_MS);
    let state = use_repeated_value(Memo::new(|_| ()), again, |()| api::slow_requests());
    let status = last_answer::status(state);
    let answer = last_answer::answer(state);
    let absent = Memo::new(move |_| {
        let answer = answer.get();
        answer.map_or_else(Vec::new, |members| missing(&members))
    });

    // The table is replaced only if it changes, as it may have the focus.
    let slow = Memo::new(move |_| {
        answer
            .get()
            .map_or_else(Vec::new, |members| merge(&members))
    });

    view! {
        <section class="card">
            <h2>"Slow requests"</h2>
            <Answered status again lines=6>
                <MissingMembers missing=absent/>
                {move || slow.with(table)}
            </Answered>
        </section>
    }
    .into_any()
}

fn merge(members: &[MemberReport<Vec<SlowRequest>>]) -> Slow {
    let of_member = |member: &MemberReport<Vec<SlowRequest>>| {
        let name = member_name(member);
        let requests = member.report().cloned().unwrap_or_default();
        requests
            .into_iter()
            .map(move |request| (name.clone(), request))
    };
    let mut merged: Slow = members.iter().flat_map(of_member).collect();
    merged.sort_by_key(|(_, request)| std::cmp::Reverse(request.unix_ms));
    merged.truncate(SHOWN);
    merged
}

fn table(slow: &Slow) -> AnyView {
    if slow.is_empty() {
        return view! {
            <p class="quiet">"None. Requests that take unusually long are listed here, with the part that took the time."</p>
        }
        .into_any();
    }
    view! {
        <table class="table stacked">
            <thead>
                <tr>
                    <th scope="col">"Answered"</th>
                    <th scope="col">"By"</th>
                    <th scope="col">"Request"</th>
                    <th scope="col">"Client"</th>
                    <th scope="col" class="number">"Took"</th>
                    <th scope="col">"Most of it"</th>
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
    let (client, program) = describe_client(&request.client);
    view! {
        <tr>
            <td><Moment unix_ms=request.unix_ms/></td>
            <td><b>{member.clone()}</b></td>
            <td class="words">{request.method.clone()}" "{range(request)}{error}</td>
            <td class="words">{client}" "<span class="quiet small">{program}</span></td>
            <td class="number">{format::millis(request.took_ms)}</td>
            <td class="words">{describe_parts(request)}</td>
        </tr>
    }
}

/// Keys of the request, as a link if the Keys page can show them.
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

/// Returns who sent a request, and the program.
fn describe_client(client: &ClientOrigin) -> (String, String) {
    let who = match (client.user.as_str(), client.address.as_str()) {
        ("", "") => "the member itself".to_owned(),
        ("", address) => address.to_owned(),
        (user, "") => user.to_owned(),
        (user, address) => format!("{user}, {address}"),
    };
    (who, client.user_agent.clone())
}

/// Returns the parts that took most of the time, in the order in which a write passes them.
fn describe_parts(request: &SlowRequest) -> String {
    let Some(stages) = request.stages else {
        return "no parts recorded".to_owned();
    };

    let CommitStages {
        waiting,
        log_sync,
        replication,
        apply,
    } = stages;
    let parts = [
        ("waiting", waiting),
        ("log sync", log_sync),
        ("replication", replication),
        ("apply", apply),
    ];
    let listed = parts
        .into_iter()
        .filter(|(_, ms)| *ms >= request.took_ms * PART_MIN)
        .map(|(part, ms)| format!("{part} {}", format::millis(ms)));
    listed.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::MemberAnswer;

    use super::*;

    fn request(unix_ms: u64) -> SlowRequest {
        SlowRequest {
            unix_ms,
            method: "Put".into(),
            key: ByteString::new(b"a"),
            range_end: None,
            client: ClientOrigin::default(),
            took_ms: 100.0,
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
    fn requests_of_all_members_are_sorted_by_time() {
        let member = |name: &str, times: &[u64]| MemberReport {
            member_id: String::new(),
            member_name: name.into(),
            is_self: false,
            answer: MemberAnswer::Report(times.iter().copied().map(request).collect()),
        };
        let merged = merge(&[member("a", &[9, 3]), member("b", &[5])]);
        let order: Vec<_> = merged
            .iter()
            .map(|(name, it)| (&**name, it.unix_ms))
            .collect();
        assert_eq!(order, [("a", 9), ("b", 5), ("a", 3)]);
    }

    #[test]
    fn parts_that_do_not_matter_are_left_out() {
        assert_eq!(
            describe_parts(&request(0)),
            "log sync 90.0 ms, replication 9.50 ms"
        );
    }
}
