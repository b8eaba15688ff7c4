//! How a new machine joins: one line with a token, or etcd's steps in a cluster without a certificate authority of its own.

use kvorum_console_api::members::describe_addition;
use kvorum_console_api::{
    CreateJoinTokenRequest, CreateJoinTokenResponse, JoinTokenRole, MemberStatus,
};
use leptos::ev::SubmitEvent;
use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api;
use crate::async_value::use_async_value;
use crate::auth::use_auth;
use crate::components::{CommandLine, ErrorView, Field, FormError, Moment, Skeleton, SubmitButton};
use crate::live_context::use_live;
use crate::text::bytes::shell_word;

/// Says what a new member does to the quorum.
#[component]
pub(super) fn NewMemberEffect() -> impl IntoView {
    let members = use_members();
    let effect = Memo::new(move |_| members.with(|members| describe_addition(members)));
    view! { <p>{effect}</p> }.into_any()
}

/// Shows the steps that this cluster needs.
#[component]
pub(super) fn JoinSteps() -> impl IntoView {
    let again = RwSignal::new(0);
    let state = use_async_value(Memo::new(|_| ()), again, |()| api::authority());
    (move || {
        state.with(|state| match (&state.value, &state.failure) {
            (Some(told), _) if told.own.is_some() => view! { <JoinLine/> }.into_any(),
            (Some(_), _) => view! { <ManualSteps/> }.into_any(),
            (None, Some(failure)) => {
                view! { <ErrorView failure=failure.clone() again newest=""/> }.into_any()
            }
            (None, None) => view! { <Skeleton lines=3/> }.into_any(),
        })
    })
    .into_any()
}

/// Returns the members without what changes all the time.
fn use_members() -> Memo<Vec<MemberStatus>> {
    let now = use_live();
    Memo::new(move |_| {
        now.live.with(|live| {
            let members = live.overview.iter().flat_map(|overview| &overview.members);
            let members = members.map(|member| MemberStatus {
                behind: None,
                ..member.clone()
            });
            members.collect()
        })
    })
}

/// Creates a join token, and shows the line to run on the new machine.
#[component]
fn JoinLine() -> impl IntoView {
    let members = use_members();
    let is_root = use_auth().is_root();
    let busy = RwSignal::new(false);
    let failure = RwSignal::new(None);

    // Only this component has the token: it is a secret.
    let made = RwSignal::new(None::<CreateJoinTokenResponse>);
    let (known, news) = notice_newcomer(members, made);
    let create = move |event: SubmitEvent| {
        event.prevent_default();
        if busy.get_untracked() {
            return;
        }

        busy.set(true);
        failure.set(None);
        let ids =
            members.with_untracked(|members| members.iter().map(|it| it.id.clone()).collect());
        known.set_value(ids);

        spawn_local(async move {
            let wish = CreateJoinTokenRequest {
                role: JoinTokenRole::Voter,
                ..CreateJoinTokenRequest::default()
            };
            let answer = api::create_token(&wish).await;

            // Without effect if the guide is closed.
            let _ = busy.try_set(false);
            match answer {
                Ok(token) => drop(made.try_set(Some(token))),
                Err(refused) => drop(failure.try_set(Some(refused))),
            }
        });
    };

    let form = move || {
        (made.with(Option::is_none) && is_root.get()).then(|| {
            view! {
                <form class="form" on:submit=create>
                    <FormError failure/>
                    <div><SubmitButton label="Create the join command" busy/></div>
                </form>
            }
        })
    };

    let line = move || {
        made.get().map(|token| {
            let command = format!("{} {}", JoinTokenRole::Voter.join_command(), token.token.0);
            let unix_ms = u64::try_from(token.expires_unix_s).unwrap_or_default() * 1000;
            view! {
                <div class="made" role="status">
                    <p>"Run this on the new machine, where kvorum is installed. It works once, until "<Moment unix_ms/>"."</p>
                    <CommandLine text=command/>
                    <p class="small">
                        "Then start kvorum there as the output says. The new member appears on this page by itself, and "
                        "votes as soon as it has caught up."
                    </p>
                </div>
            }
        })
    };

    view! {
        {news}
        {form}
        {line}
        <p class="quiet small">
            "The new machine must reach "{move || members.with(|members| peer_addresses(members))}
            ", and these members must reach its port for members, 2380 unless you set another one."
        </p>
    }
    .into_any()
}

/// Returns the ids of the members before the token was made, and the news that another one has joined, after which the
/// token is forgotten.
fn notice_newcomer(
    members: Memo<Vec<MemberStatus>>,
    made: RwSignal<Option<CreateJoinTokenResponse>>,
) -> (StoredValue<Vec<String>>, impl IntoView) {
    let known = StoredValue::new(Vec::<String>::new());
    let joined = RwSignal::new(None::<String>);
    Effect::new(move || {
        let members = members.get();
        let is_new = |member: &&MemberStatus| {
            !member.name.is_empty() && known.with_value(|ids| !ids.contains(&member.id))
        };
        let newcomer = members.iter().find(is_new);
        if let Some(newcomer) = newcomer.filter(|_| made.with_untracked(Option::is_some)) {
            made.set(None);
            joined.set(Some(newcomer.name.clone()));
        }
    });

    let news = move || {
        let joined = joined.get().filter(|_| made.with(Option::is_none));
        joined.map(|name| view! { <p class="done" role="status">{name}" has joined."</p> })
    };
    (known, news)
}

/// Lists the addresses at which the members reach each other.
fn peer_addresses(members: &[MemberStatus]) -> String {
    let urls = members.iter().flat_map(|member| &member.peer_urls);
    let addresses = urls.map(|url| {
        url.split_once("://")
            .map_or(url.as_str(), |(_, address)| address)
    });
    addresses.collect::<Vec<_>>().join(", ")
}

/// Shows the commands of a cluster whose members have no certificates, or those of another authority.
#[component]
fn ManualSteps() -> impl IntoView {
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
        members.with(|members| manual_commands(members, name.trim(), url.trim()))
    });

    view! {
        <div class="form guide-fields">
            <Field id="new-name" label="Name of the new member" value=name fills="off"/>
            <Field id="new-url" label="Its URL for the other members" value=url fills="off"/>
        </div>
        <ol class="guide-steps">
            <li>
                <p>"Tell the cluster about it, on the machine of any member:"</p>
                {move || view! { <CommandLine text=commands.get().0/> }}
            </li>
            <li>
                <p>
                    "Start it on its machine, with an empty data directory and, besides these settings, those for its own "
                    "addresses and certificates:"
                </p>
                {move || view! { <CommandLine text=commands.get().1/> }}
            </li>
            <li><p>"It appears on this page by itself. Promote it here once it is up to date."</p></li>
        </ol>
    }
    .into_any()
}

/// Returns the command that adds a member, and the one that starts it.
fn manual_commands(members: &[MemberStatus], name: &str, url: &str) -> (String, String) {
    let entries = members.iter().flat_map(|member| {
        // Members are recognized by their URLs, so any name will do for one that has never started.
        let name = if member.name.is_empty() {
            &member.id
        } else {
            &member.name
        };
        member
            .peer_urls
            .iter()
            .map(move |url| format!("{name}={url}"))
    });
    let entries = entries.chain([format!("{name}={url}")]);
    let cluster = shell_word(entries.collect::<Vec<_>>().join(",").as_bytes());

    let name = shell_word(name.as_bytes());
    let url = shell_word(url.as_bytes());
    (
        format!("kvorum member add {name} --peer-urls {url} --learner"),
        format!(
            "kvorum --name {name} --initial-advertise-peer-urls {url} --initial-cluster {cluster} \
             --initial-cluster-state existing"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commands_name_every_member() {
        let member = |id: &str, name: &str| MemberStatus {
            id: id.into(),
            name: name.into(),
            peer_urls: vec![format!("http://10.0.0.{id}:2380")],
            ..MemberStatus::default()
        };
        let members = [member("1", "a"), member("2", "")];
        let (add, start) = manual_commands(&members, "my c", "http://10.0.0.3:2380");
        assert_eq!(
            add,
            "kvorum member add 'my c' --peer-urls http://10.0.0.3:2380 --learner"
        );

        let cluster = "'a=http://10.0.0.1:2380,2=http://10.0.0.2:2380,my c=http://10.0.0.3:2380'";
        assert!(
            start.contains(&format!("--initial-cluster {cluster} ")),
            "{start}"
        );
        assert_eq!(peer_addresses(&members), "10.0.0.1:2380, 10.0.0.2:2380");
    }
}
