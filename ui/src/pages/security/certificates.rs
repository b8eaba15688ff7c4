//! Issued certificates and revocations.

use kvorum_console_api::format;
use kvorum_console_api::{CertificateKind, CertificateSummary, Revocation, RevocationTarget};
use leptos::prelude::*;

use super::confirm::CaAction;
use crate::components::{ConfirmContext, CopyButton, RelativeTime};
use crate::live_context::use_live;

/// Number of serial number digits displayed.
const SERIAL_DIGITS: usize = 12;
const DAY_MS: u64 = 24 * 3600 * 1000;
/// Remaining lifetime below which a certificate is overdue for renewal.
const EXPIRY_WARNING_MS: u64 = 5 * DAY_MS;

#[component]
pub(super) fn Certificates(
    certificates: Vec<CertificateSummary>,
    revocations: Vec<Revocation>,
    rotating: bool,
    can_modify: bool,
    confirm: ConfirmContext,
) -> impl IntoView {
    let row = move |certificate| view! { <Row certificate rotating can_modify confirm/> };
    let revocations =
        (!revocations.is_empty()).then(|| view! { <Revocations revocations can_modify confirm/> });
    view! {
        <section class="card certificates">
            <h2>"Certificates"</h2>
            <div class="scroll" tabindex="0" role="region" aria-label="Certificates">
                <table class="table stacked">
                    <thead>
                        <tr>
                            <th scope="col">"Subject"</th>
                            <th scope="col">"Type"</th>
                            <th scope="col">"Serial number"</th>
                            <th scope="col">"Expires"</th>
                            <th scope="col">"Issued by"</th>
                            <th scope="col"><span class="sr-only">"Actions"</span></th>
                        </tr>
                    </thead>
                    <tbody>{certificates.into_iter().map(row).collect_view()}</tbody>
                </table>
            </div>
            {revocations}
        </section>
    }
}

#[component]
fn Row(
    certificate: CertificateSummary,
    rotating: bool,
    can_modify: bool,
    confirm: ConfirmContext,
) -> impl IntoView {
    let CertificateSummary {
        serial,
        kind,
        subject,
        not_after_unix_s,
        issued_by,
        is_from_latest_root,
        is_revoked,
        ..
    } = certificate;
    let is_member = kind == CertificateKind::Member;

    let kind_label = match kind {
        CertificateKind::Member => "member",
        CertificateKind::Client => "client",
        CertificateKind::Admin => "administrator",
    };
    let old = (rotating && !is_from_latest_root).then(|| {
        view! { " " <span class="badge" data-level="warning">"old root"</span> }
    });

    let issuer = if is_member {
        view! { <span class="muted">"automatic"</span> }.into_any()
    } else {
        issued_by.into_any()
    };
    let label = format!("Revoke certificate {serial} of {subject}");
    let description = format!("the certificate of {subject}");
    let number = serial.clone();
    let revoke = move |_| {
        let target = RevocationTarget::Serial(number.clone());
        confirm.open(CaAction::Revoke(target, description.clone(), is_member));
    };

    let action = match (is_revoked, can_modify) {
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
            <td>{kind_label}</td>
            <td><SerialNumber serial/></td>
            <td><ExpiryTime unix_s=not_after_unix_s/></td>
            <td>{issuer}</td>
            <td class="number">{action}</td>
        </tr>
    }
}

/// Abbreviated serial number, with a button that copies the full number.
#[component]
fn SerialNumber(serial: String) -> impl IntoView {
    let shown = abbreviate(&serial);
    let full = serial.clone();
    view! {
        <span class="serial">
            <code title=serial>{shown}</code>
            <CopyButton text=Signal::derive(move || full.clone()) subject="serial number"/>
        </span>
    }
}

fn abbreviate(serial: &str) -> String {
    match serial.get(..SERIAL_DIGITS) {
        Some(first) if serial.len() > SERIAL_DIGITS => format!("{first}…"),
        _ => serial.to_owned(),
    }
}

/// Expiration date in UTC or, if less than a day remains, the remaining time. The tooltip has the exact time.
#[component]
pub(super) fn ExpiryTime(unix_s: i64) -> impl IntoView {
    let clock_ms = use_live().clock_ms;
    let unix_ms = unix_s.saturating_mul(1000);
    let left_ms = move || unix_ms.unsigned_abs().saturating_sub(clock_ms.get());
    let level = move || match left_ms() {
        0 => "critical",
        left if left < EXPIRY_WARNING_MS => "warning",
        _ => "good",
    };

    let text = move || format_expiry(unix_ms, left_ms());

    view! {
        <span class="result" data-level=level>
            <i class="dot"></i>
            <time title=format::moment(unix_ms) datetime=format::moment(unix_ms)>{text}</time>
        </span>
    }
}
fn format_expiry(unix_ms: i64, left_ms: u64) -> String {
    match left_ms {
        0 => "expired".to_owned(),
        left if left < DAY_MS => format!("in {}", format::duration(left / 60_000 * 60_000)),
        // Certificates that never expire are dated in the year 9999.
        left if left > 5000 * 365 * DAY_MS => "never".to_owned(),
        _ => {
            let mut date = format::moment(unix_ms);
            date.truncate("YYYY-MM-DD".len());
            date
        }
    }
}

#[component]
fn Revocations(
    revocations: Vec<Revocation>,
    can_modify: bool,
    confirm: ConfirmContext,
) -> impl IntoView {
    let row = move |revocation: Revocation| {
        let description = match &revocation.target {
            RevocationTarget::Serial(serial) => format!("certificate {}", abbreviate(serial)),
            RevocationTarget::User(user) => format!("user {user}"),
        };
        let label = format!("Reinstate {description}");
        let target = revocation.target.clone();
        let name = description.clone();
        let reinstate = move |_| confirm.open(CaAction::Allow(target.clone(), name.clone()));
        let button = can_modify
            .then(|| view! { <button aria-label=label on:click=reinstate>"Reinstate"</button> });

        view! {
            <tr>
                <th scope="row">{description}</th>
                <td><RelativeTime unix_ms=revocation.since_unix_s.saturating_mul(1000)/></td>
                <td>{revocation.revoked_by}</td>
                <td class="number">{button}</td>
            </tr>
        }
    };
    view! {
        <h3>"Revocations"</h3>
        <div class="scroll" tabindex="0" role="region" aria-label="Revocations">
            <table class="table stacked">
                <thead>
                    <tr>
                        <th scope="col">"Target"</th>
                        <th scope="col">"Date"</th>
                        <th scope="col">"Revoked by"</th>
                        <th scope="col"><span class="sr-only">"Actions"</span></th>
                    </tr>
                </thead>
                <tbody>{revocations.into_iter().map(row).collect_view()}</tbody>
            </table>
        </div>
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abbreviates_long_serial_numbers() {
        assert_eq!(abbreviate("0a0b"), "0a0b");
        assert_eq!(abbreviate("0123456789ab"), "0123456789ab");
        assert_eq!(abbreviate("0123456789abc"), "0123456789ab…");
    }
    #[test]
    fn formats_expiry() {
        let unix_ms = 2_113_905_600_000;
        assert_eq!(format_expiry(unix_ms, 3652 * DAY_MS), "2036-12-26");
        assert_eq!(format_expiry(unix_ms, 30 * 60_000 + 999), "in 30 min");
        assert_eq!(format_expiry(unix_ms, 0), "expired");
        assert_eq!(format_expiry(unix_ms, 7000 * 365 * DAY_MS), "never");
    }
}
