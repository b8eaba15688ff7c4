//! Issued certificates and revocations.

use kvorum_console_api::format;
use kvorum_console_api::{CertificateKind, CertificateSummary, Revocation, RevocationTarget};
use leptos::prelude::*;

use super::confirm::ConfirmAction;
use crate::components::{ConfirmContext, CopyButton, RelativeTime};
use crate::live_context::use_live;

/// Displayed digits of a serial number, enough to identify it.
const SHOWN: usize = 12;
/// Remaining lifetime below which a certificate is overdue for renewal.
const SOON_MS: u64 = 5 * 24 * 3600 * 1000;

#[component]
pub(super) fn Certificates(
    certificates: Vec<CertificateSummary>,
    denied: Vec<Revocation>,
    rotating: bool,
    may_change: bool,
    asking: ConfirmContext,
) -> impl IntoView {
    let row = move |certificate| view! { <Row certificate rotating may_change asking/> };
    let refused = (!denied.is_empty()).then(|| view! { <Refusals denied may_change asking/> });
    view! {
        <section class="card certificates">
            <h2>"Certificates"</h2>
            <div class="scroll" tabindex="0" role="region" aria-label="Certificates">
                <table class="table stacked">
                    <thead>
                        <tr>
                            <th scope="col">"Whose"</th>
                            <th scope="col">"For"</th>
                            <th scope="col">"Serial number"</th>
                            <th scope="col">"Ends"</th>
                            <th scope="col">"Made by"</th>
                            <th scope="col"><span class="unseen">"Revoke"</span></th>
                        </tr>
                    </thead>
                    <tbody>{certificates.into_iter().map(row).collect_view()}</tbody>
                </table>
            </div>
            {refused}
        </section>
    }
}

#[component]
fn Row(
    certificate: CertificateSummary,
    rotating: bool,
    may_change: bool,
    asking: ConfirmContext,
) -> impl IntoView {
    let CertificateSummary {
        serial,
        kind,
        subject,
        not_after_unix_s,
        issued_by,
        of_newest_root,
        denied,
        ..
    } = certificate;
    let is_member = kind == CertificateKind::Member;

    let of = match kind {
        CertificateKind::Member => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "administrator",
    };
    let old = (rotating && !of_newest_root).then(|| {
        view! { " " <span class="badge" data-level="warning">"old root"</span> }
    });

    let made_by = if is_member {
        view! { <span class="quiet">"itself"</span> }.into_any()
    } else {
        issued_by.into_any()
    };
    let label = format!("Revoke the certificate of {subject} with serial number {serial}");
    let whom = format!("the certificate of {subject}");
    let number = serial.clone();
    let revoke = move |_| {
        let denied = RevocationTarget::Serial(number.clone());
        asking.ask(ConfirmAction::Revoke(denied, whom.clone(), is_member));
    };

    let last = match (denied, may_change) {
        (true, _) => {
            view! { <span class="badge" data-level="critical">"Revoked"</span> }.into_any()
        }
        (false, true) => {
            view! { <button aria-label=label on:click=revoke>"Revoke"</button> }.into_any()
        }
        (false, false) => ().into_any(),
    };

    view! {
        <tr>
            <th scope="row">{subject} {old}</th>
            <td>{of}</td>
            <td><SerialNumber serial/></td>
            <td><ExpiryTime unix_s=not_after_unix_s/></td>
            <td>{made_by}</td>
            <td class="number">{last}</td>
        </tr>
    }
}

/// First digits of a serial number, with a button that copies all of them.
#[component]
fn SerialNumber(serial: String) -> impl IntoView {
    let shown = short(&serial);
    let whole = serial.clone();
    view! {
        <span class="serial">
            <code title=serial>{shown}</code>
            <CopyButton text=Signal::derive(move || whole.clone()) what="serial number"/>
        </span>
    }
}

fn short(serial: &str) -> String {
    match serial.get(..SHOWN) {
        Some(first) if serial.len() > SHOWN => format!("{first}…"),
        _ => serial.to_owned(),
    }
}

/// Remaining lifetime, with the exact time as a tooltip.
#[component]
pub(super) fn ExpiryTime(unix_s: i64) -> impl IntoView {
    let clock_ms = use_live().clock_ms;
    let unix_ms = unix_s.saturating_mul(1000);
    let left_ms = move || unix_ms.unsigned_abs().saturating_sub(clock_ms.get());
    let level = move || match left_ms() {
        0 => "critical",
        left if left < SOON_MS => "warning",
        _ => "good",
    };

    let text = move || match left_ms() {
        0 => "over".to_owned(),
        // Certificates that do not expire are dated in the year 9999.
        left if left > 5000 * 365 * 86_400_000 => "never".to_owned(),
        left => format!("in {}", format::duration(left / 60_000 * 60_000)),
    };

    view! {
        <span class="result" data-level=level>
            <i class="dot"></i>
            <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time>
        </span>
    }
}

#[component]
fn Refusals(denied: Vec<Revocation>, may_change: bool, asking: ConfirmContext) -> impl IntoView {
    let row = move |denial: Revocation| {
        let whom = match &denial.target {
            RevocationTarget::Serial(serial) => format!("certificate {}", short(serial)),
            RevocationTarget::User(user) => format!("user {user}"),
        };
        let label = format!("Accept again: {whom}");
        let asked = denial.target.clone();
        let named = whom.clone();
        let allow = move |_| asking.ask(ConfirmAction::Allow(asked.clone(), named.clone()));
        let button = may_change
            .then(|| view! { <button aria-label=label on:click=allow>"Accept again"</button> });

        view! {
            <tr>
                <th scope="row">{whom}</th>
                <td><RelativeTime unix_ms=denial.since_unix_s.saturating_mul(1000)/></td>
                <td>{denial.denied_by}</td>
                <td class="number">{button}</td>
            </tr>
        }
    };
    view! {
        <h3>"Not accepted any more"</h3>
        <div class="scroll" tabindex="0" role="region" aria-label="Not accepted any more">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"What"</th>
                        <th scope="col">"Since"</th>
                        <th scope="col">"Revoked by"</th>
                        <th scope="col"><span class="unseen">"Accept again"</span></th>
                    </tr>
                </thead>
                <tbody>{denied.into_iter().map(row).collect_view()}</tbody>
            </table>
        </div>
    }
}

#[cfg(test)]
mod tests {
    use super::short;

    #[test]
    fn long_numbers_are_cut_and_short_ones_are_not() {
        assert_eq!(short("0a0b"), "0a0b");
        assert_eq!(short("0123456789ab"), "0123456789ab");
        assert_eq!(short("0123456789abc"), "0123456789ab…");
    }
}
