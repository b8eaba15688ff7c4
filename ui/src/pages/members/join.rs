//! Adding a member: a line of a declared cluster's configuration, a join command with a token, or etcd's manual steps if the cluster has
//! no CA of its own.

use kvorum_admin_api::members::describe_addition;
use kvorum_admin_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, JoinTokenRole, MemberId, MemberStatus,
    endpoints,
};
use kvorum_settings::{ARBITERS, MEMBERS};
use kvorum_ui_logic::pages::members::join::{declaration_lines, manual_commands, peer_addresses};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;

use crate::api;
use crate::components::{
    CodeBlock, CommandLine, ErrorView, Field, FormError, Loaded, Skeleton, SubmitButton, Timestamp,
};
use crate::live_context::use_live;
use crate::loader::{use_get, use_loader};
use crate::submit::use_submit;

/// Describes a new member's effect on the quorum.
#[component]
pub(super) fn NewMemberEffect() -> impl IntoView {
    let members = use_members();
    let effect = Memo::new(move |_| members.with(|members| describe_addition(members)));
    view! { <p>{effect}</p> }.into_any()
}

/// Shows the steps for this kind of cluster. `is_arbiter` preselects the role.
#[component]
pub(super) fn JoinSteps(#[prop(optional)] is_arbiter: bool) -> impl IntoView {
    let is_arbiter = RwSignal::new(is_arbiter);
    let is_declared = use_live().select(|overview| overview.identity.is_declared);
    if is_declared.get_untracked() {
        return view! { <DeclaredSteps is_arbiter/> }.into_any();
    }

    let has_ca = use_loader(
        || (),
        |()| async { Ok(api::get(endpoints::GetCa).await?.cluster_ca.is_some()) },
    );
    view! {
        <Loaded loader=has_ca lines=3 let:has_ca>
            {if *has_ca { view! { <JoinCommand is_arbiter/> }.into_any() } else { view! { <ManualSteps is_arbiter/> }.into_any() }}
        </Loaded>
    }
    .into_any()
}

#[component]
fn ArbiterChoice(is_arbiter: RwSignal<bool>) -> impl IntoView {
    view! {
        <label class="option">
            <input type="checkbox" bind:checked=is_arbiter/>
            "Arbiter: votes and stores all data, but serves no clients"
        </label>
    }
    .into_any()
}

/// Returns the members without their replication lag, which changes constantly.
fn use_members() -> Memo<Vec<MemberStatus>> {
    let context = use_live();
    Memo::new(move |_| {
        context.live.with(|live| {
            let members = live
                .overview
                .iter()
                .flat_map(|overview| &overview.members)
                .map(|member| MemberStatus {
                    entries_behind: None,
                    ..member.clone()
                });
            members.collect()
        })
    })
}

/// Shows the line of a declared cluster's configuration that lists another host.
#[component]
fn DeclaredSteps(is_arbiter: RwSignal<bool>) -> impl IntoView {
    let settings = use_get(endpoints::ListSettings);
    let setting = move |name: &str| {
        let members = settings.get()?;
        let own = members.iter().find(|member| member.is_self)?.report()?;
        own.iter().find(|setting| setting.name == name).cloned()
    };

    let host = RwSignal::new(String::new());
    let lines = move || {
        if let Some(failure) = settings.status.failure.get() {
            return view! { <ErrorView failure reload=settings.status.reload/> }.into_any();
        }
        let Some(members) = setting(MEMBERS) else {
            return view! { <Skeleton lines=1/> }.into_any();
        };

        let arbiters = setting(ARBITERS).and_then(|arbiters| arbiters.value);
        let host = host.get();
        let text = declaration_lines(
            &members.value.unwrap_or_default(),
            &arbiters.unwrap_or_default(),
            Some(host.trim())
                .filter(|host| !host.is_empty())
                .unwrap_or("NEW-HOST"),
            is_arbiter.get(),
        );
        view! {
            <CodeBlock text subject="configuration"/>
            <p class="muted small">"This member has the setting from: "{members.source}</p>
        }
        .into_any()
    };

    view! {
        <div class="form guide-fields">
            <Field id="new-host" label="New host" value=host autocomplete="off" hint="Its DNS name, or NAME=ADDRESS."/>
        </div>
        <ArbiterChoice is_arbiter/>
        <ol class="guide-steps">
            <li><p>"This cluster is declared in kvorum.toml, so it needs no token. Change the configuration on all hosts and spares:"</p>{lines}</li>
            <li><p>"Run this on each member's host:"</p><CommandLine text="sudo systemctl reload kvorum"/></li>
            <li><p>"Start the new host with the same configuration and bootstrap secret. It appears here automatically."</p></li>
        </ol>
    }
    .into_any()
}

/// Creates a join token and shows the command to run on the new host.
#[component]
fn JoinCommand(is_arbiter: RwSignal<bool>) -> impl IntoView {
    let members = use_members();
    let request = use_submit();

    // The token is a secret, so it is not stored outside this component.
    let created = RwSignal::new(None::<CreateJoinTokenResponse>);
    let (known_ids, joined_notice) = watch_for_new_member(members, created);
    let create = move |event: SubmitEvent| {
        event.prevent_default();

        let ids =
            members.with_untracked(|members| members.iter().map(|member| member.id).collect());
        known_ids.set_value(ids);

        let role = if is_arbiter.get_untracked() {
            JoinTokenRole::Arbiter
        } else {
            JoinTokenRole::Voter
        };
        request.send(async move {
            let token = CreateJoinTokenRequest {
                role,
                ..CreateJoinTokenRequest::default()
            };
            created.try_set(Some(api::call(endpoints::CreateJoinToken, &token).await?));
            Ok(())
        });
    };

    let form = move || {
        created.with(Option::is_none).then(|| {
            view! {
                <form class="form" on:submit=create>
                    <ArbiterChoice is_arbiter/>
                    <FormError failure=request.failure/>
                    <div><SubmitButton label="Generate join command" busy=request.is_busy/></div>
                </form>
            }
        })
    };

    let instructions = move || {
        created.get().map(|token| {
            let command = format!("{} {}", JoinTokenRole::Voter.join_command(""), token.token.0);
            let unix_ms = u64::try_from(token.expires_unix_s).unwrap_or_default() * 1000;
            view! {
                <div class="created" role="status">
                    <p>
                        "Install kvorum on the new host and run this command. The token is single-use and expires at "
                        <Timestamp unix_ms/>"."
                    </p>
                    <CommandLine text=command/>
                    <p class="small">
                        "Then start kvorum as shown in the output. The new member appears here automatically and "
                        "becomes a voter once it has caught up."
                    </p>
                </div>
            }
        })
    };

    view! {
        {joined_notice}
        {form}
        {instructions}
        <p class="muted small">
            "The new host must be able to reach "{move || members.with(|members| peer_addresses(members))}
            ", and the existing members must be able to reach its peer port (default 2380)."
        </p>
    }
    .into_any()
}

/// Watches for a new member, and discards the token once one has joined. Returns the slot for the member IDs at the
/// time the token was created, and the success message.
fn watch_for_new_member(
    members: Memo<Vec<MemberStatus>>,
    created: RwSignal<Option<CreateJoinTokenResponse>>,
) -> (StoredValue<Vec<MemberId>>, impl IntoView) {
    let known_ids = StoredValue::new(Vec::new());
    let joined = RwSignal::new(None::<String>);
    Effect::new(move || {
        let members = members.get();
        let is_new = |member: &&MemberStatus| {
            !member.name.is_empty() && known_ids.with_value(|ids| !ids.contains(&member.id))
        };
        let new_member = members.iter().find(is_new);
        if let Some(new_member) = new_member.filter(|_| created.with_untracked(Option::is_some)) {
            created.set(None);
            joined.set(Some(new_member.name.clone()));
        }
    });

    let joined_notice = move || {
        let joined = joined.get().filter(|_| created.with(Option::is_none));
        joined.map(|name| view! { <p class="done" role="status">{name}" has joined."</p> })
    };
    (known_ids, joined_notice)
}

/// Shows the manual steps for a cluster without TLS or with an external CA.
#[component]
fn ManualSteps(is_arbiter: RwSignal<bool>) -> impl IntoView {
    let members = use_members();
    let scheme = members.with_untracked(|members| {
        let mut urls = members.iter().flat_map(|member| &member.peer_urls);
        if urls.any(|url| url.starts_with("https:")) {
            "https"
        } else {
            "http"
        }
    });

    let name = RwSignal::new("new".to_owned());
    let url = RwSignal::new(format!("{scheme}://ADDRESS:2380"));
    let commands = Memo::new(move |_| {
        let name = name.get();
        let url = url.get();
        let role = if is_arbiter.get() {
            "arbiter"
        } else {
            "learner"
        };
        members.with(|members| manual_commands(members, name.trim(), url.trim(), role))
    });

    view! {
        <div class="form guide-fields">
            <Field id="new-name" label="Member name" value=name autocomplete="off"/>
            <Field id="new-url" label="Peer URL" value=url autocomplete="off"/>
        </div>
        <ArbiterChoice is_arbiter/>
        <ol class="guide-steps">
            <li>
                <p>"Register the new member. Run this on any existing member's host:"</p>
                {move || view! { <CommandLine text=commands.get().0/> }}
            </li>
            <li>
                <p>
                    "Start it on its own host with an empty data directory, adding its listen addresses and "
                    "certificates to these settings:"
                </p>
                {move || view! { <CommandLine text=commands.get().1/> }}
            </li>
            <li><p>"The member appears here automatically. Promote a learner once it has caught up."</p></li>
        </ol>
    }
    .into_any()
}
