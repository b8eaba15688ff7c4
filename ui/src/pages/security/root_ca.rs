//! Root CA and the progress of its rotation.

use kvorum_console_api::{RootCertificate, RotationStage, RotationStatus};
use leptos::prelude::*;

use super::certificates::ExpiryTime;
use super::confirm::ConfirmAction;
use crate::components::RelativeTime;
use crate::components::{ConfirmContext, CopyButton};

/// Displayed digits of a fingerprint.
const SHOWN: usize = 16;

#[component]
pub(super) fn RootCaCard(
    domain: String,
    roots: Vec<RootCertificate>,
    issuer_not_after_unix_s: i64,
    rotation: Option<RotationStatus>,
    may_change: bool,
    asking: ConfirmContext,
) -> impl IntoView {
    let copied = domain.clone();
    let of_rotation = domain.clone();
    let part = match rotation {
        Some(rotation) => {
            view! { <Progress rotation domain=of_rotation may_change asking/> }.into_any()
        }
        None => {
            let rotate = move |_| asking.ask(ConfirmAction::Rotate(of_rotation.clone()));
            may_change
                .then(|| view! { <p class="pager"><button on:click=rotate>"Change the root"</button></p> })
                .into_any()
        }
    };

    view! {
        <section class="card">
            <h2>"Certificate authority"</h2>
            <dl class="facts">
                <div>
                    <dt>"Trust domain"</dt>
                    <dd><code>{domain}</code><CopyButton text=Signal::derive(move || copied.clone()) what="trust domain"/></dd>
                </div>
                <div><dt>"Issuing certificate ends"</dt><dd><ExpiryTime unix_s=issuer_not_after_unix_s/></dd></div>
                {roots.into_iter().map(root).collect_view()}
            </dl>
            {part}
        </section>
    }
}

fn root(row: RootCertificate) -> impl IntoView {
    let label = if row.signs { "Root" } else { "Other root" };
    let whole = row.fingerprint.clone();
    let shown = format!("{}…", row.fingerprint.get(..SHOWN).unwrap_or_default());
    view! {
        <div>
            <dt>{label}</dt>
            <dd>
                <code title=row.fingerprint>{shown}</code>
                <CopyButton text=Signal::derive(move || whole.clone()) what="fingerprint of the root"/>
            </dd>
        </div>
        <div><dt>{label} " ends"</dt><dd><ExpiryTime unix_s=row.not_after_unix_s/></dd></div>
    }
}

const STAGES: [(RotationStage, &str); 5] = [
    (
        RotationStage::DistributeRoot,
        "Members learn to trust the new root",
    ),
    (RotationStage::SwitchIssuer, "The new root signs"),
    (
        RotationStage::ReissueMembers,
        "Members get new certificates",
    ),
    (
        RotationStage::ClientGracePeriod,
        "Clients get new certificates",
    ),
    (RotationStage::RemoveOldRoot, "The old root goes"),
];

#[component]
fn Progress(
    rotation: RotationStatus,
    domain: String,
    may_change: bool,
    asking: ConfirmContext,
) -> impl IntoView {
    let at = rotation.stage;
    let step = move |(stage, text): (RotationStage, &'static str)| {
        let (state, said) = match stage.cmp(&at) {
            std::cmp::Ordering::Less => ("done", " (done)"),
            std::cmp::Ordering::Equal => ("now", " (now)"),
            std::cmp::Ordering::Greater => ("later", ""),
        };
        view! { <li data-state=state>{text}<span class="unseen">{said}</span></li> }
    };

    let force = move |_| asking.ask(ConfirmAction::Force(domain.clone()));
    let list = |label: &'static str, names: &[String]| {
        let names = names.join(", ");
        (!names.is_empty()).then(|| view! { <div><dt>{label}</dt><dd>{names}</dd></div> })
    };
    let grace = (rotation.grace_until_unix_s > 0).then(|| {
        view! { <div><dt>"Grace period ends"</dt><dd><ExpiryTime unix_s=rotation.grace_until_unix_s/></dd></div> }
    });
    let begun = format!("Begun by {}", rotation.begun_by);

    view! {
        <h3>"The root changes"</h3>
        <ol class="steps">{STAGES.into_iter().map(step).collect_view()}</ol>
        <dl class="facts">
            {list("Waits for", &rotation.waits_for)}
            {list("Cannot be reached", &rotation.unreached)}
            {list("Users with old certificates only", &rotation.old_users)}
            {grace}
        </dl>
        <p class="quiet small">{begun} " " <RelativeTime unix_ms=rotation.begun_unix_s.saturating_mul(1000)/></p>
        {may_change.then(|| view! {
            <p class="pager"><button on:click=force>"Go on without waiting"</button></p>
        })}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stages_are_shown_in_their_order() {
        assert!(STAGES.is_sorted_by_key(|(stage, _)| *stage));
    }
}
