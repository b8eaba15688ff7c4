//! Root CA and the progress of its rotation.

use kvorum_admin_api::{
    BrowserCertificate, RootCertificate, RootState, RotationStage, RotationStatus, base64,
    endpoints,
};
use kvorum_ui_logic::pages::certificates::root_ca::STAGES;
use leptos::prelude::*;

use super::confirm::CaAction;
use super::issued::ExpiryTime;
use crate::api;
use crate::components::{ConfirmContext, CopyButton, FormError, RelativeTime, result_view};
use crate::submit::use_submit;

/// Number of fingerprint digits displayed.
const FINGERPRINT_DIGITS: usize = 16;

#[component]
pub(super) fn RootCaCard(
    domain: String,
    roots: Vec<RootCertificate>,
    rotation: Option<RotationStatus>,
    /// Advice about clients that have loaded an earlier root.
    note: Option<String>,
    confirm: ConfirmContext,
) -> impl IntoView {
    let trusted = roots
        .iter()
        .filter(|root| root.state != RootState::Compromised);
    let pem: String = trusted.map(|root| root.pem.as_str()).collect();
    let copied = domain.clone();
    let rotation_domain = domain.clone();
    let rotation_view = match rotation {
        Some(rotation) => view! { <Progress rotation domain=rotation_domain confirm/> }.into_any(),
        None => {
            let rotate = move |_| confirm.open(CaAction::Rotate(rotation_domain.clone()));
            view! { <p class="pager"><button on:click=rotate>"Rotate root CA"</button></p> }
                .into_any()
        }
    };

    view! {
        <section class="card">
            <h2>"Certificate authority"</h2>
            <dl class="facts">
                <div>
                    <dt>"Trust domain"</dt>
                    <dd>
                        <code>{domain}</code>
                        <CopyButton text=Signal::derive(move || copied.clone()) subject="trust domain"/>
                    </dd>
                </div>
                {roots.into_iter().map(root).collect_view()}
            </dl>
            {note.map(|note| view! { <p class="muted small">{note}</p> })}
            <Downloads pem confirm/>
            {rotation_view}
        </section>
    }
}

/// The certificates with which clients and browsers verify the members. `pem` has the trusted roots.
#[component]
fn Downloads(pem: String, confirm: ConfirmContext) -> impl IntoView {
    let request = use_submit();
    let open = move |_| {
        request.send(async move {
            let certificate = api::get(endpoints::GetBrowserCertificate).await?;
            let view = result_view(move || browser_certificate(&certificate));
            confirm.show_result("Browser certificate".to_owned(), view);
            Ok(())
        });
    };

    view! {
        <p class="pager">
            <a class="button" href=pem_href(&pem) download="ca.crt">"Download CA certificate"</a>
            <button on:click=open>"Get browser certificate"</button>
        </p>
        <FormError failure=request.failure/>
        <p class="muted small download-note">
            "The CA certificate is for clients. Do not import it into a browser, which would then trust this CA for \
             every website."
        </p>
    }
}

fn browser_certificate(certificate: &BrowserCertificate) -> AnyView {
    let text = format!(
        "To stop the browser's certificate warning, import this file as a certificate authority. It is valid only for \
         {}.",
        certificate.names.join(", ")
    );
    view! {
        <p>{text}</p>
        <p><a class="button" href=pem_href(&certificate.pem) download="kvorum-console.crt">"Download kvorum-console.crt"</a></p>
    }
    .into_any()
}

fn pem_href(pem: &str) -> String {
    format!(
        "data:application/x-pem-file;base64,{}",
        base64::encode(pem.as_bytes())
    )
}

fn root(row: RootCertificate) -> impl IntoView {
    let date = |unix_s| view! { <ExpiryTime unix_s/> }.into_any();
    let (label, end_label, end) = match row.state {
        RootState::New => (
            "New root CA",
            "New root CA expires",
            date(row.not_after_unix_s),
        ),
        RootState::Active => ("Root CA", "Root CA expires", date(row.not_after_unix_s)),
        RootState::Retired | RootState::Compromised => (
            "Old root CA",
            "Old root CA trust ends",
            "with the rotation".into_any(),
        ),
    };
    let full = row.fingerprint.clone();
    let shown = format!(
        "{}…",
        row.fingerprint
            .get(..FINGERPRINT_DIGITS)
            .unwrap_or_default()
    );
    view! {
        <div>
            <dt>{label}</dt>
            <dd>
                <code title=row.fingerprint>{shown}</code>
                <CopyButton text=Signal::derive(move || full.clone()) subject="root CA fingerprint"/>
            </dd>
        </div>
        <div><dt>{end_label}</dt><dd>{end}</dd></div>
    }
}

#[component]
fn Progress(rotation: RotationStatus, domain: String, confirm: ConfirmContext) -> impl IntoView {
    let current = rotation.stage;
    let step = move |(stage, text): (RotationStage, &'static str)| {
        let (state, status) = match stage.cmp(&current) {
            std::cmp::Ordering::Less => ("done", " (done)"),
            std::cmp::Ordering::Equal => ("now", " (in progress)"),
            std::cmp::Ordering::Greater => ("later", ""),
        };
        view! { <li data-state=state>{text}<span class="sr-only">{status}</span></li> }
    };

    let force = move |_| confirm.open(CaAction::Force(domain.clone()));
    let list = |label: &'static str, names: &[String]| {
        let names = names.join(", ");
        (!names.is_empty()).then(|| view! { <div><dt>{label}</dt><dd>{names}</dd></div> })
    };
    let started_by = format!("Started by {}", rotation.started_by);

    view! {
        <h3>"Rotation in progress"</h3>
        <ol class="steps">{STAGES.into_iter().map(step).collect_view()}</ol>
        <dl class="facts">
            {list("Waiting for", &rotation.pending_members)}
            {list("Unreachable", &rotation.unreachable_members)}
        </dl>
        <p class="muted small">{started_by} " " <RelativeTime unix_ms=rotation.started_unix_s.saturating_mul(1000)/></p>
        <p class="pager"><button on:click=force>"Force rotation"</button></p>
    }
}
