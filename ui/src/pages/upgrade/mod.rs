//! Upgrade page: the binary installed on each host, the rolling restart, and the feature level.

mod progress;

use std::sync::Arc;

use kvorum_admin_api::upgrade::{
    BinaryState, RollingUpgrade, UpgradeError, UpgradeMember, UpgradeOutcome, UpgradePlan,
};
use kvorum_admin_api::{Empty, MemberRole, endpoints, format};
use kvorum_settings::BACKUP_TARGET;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use leptos::prelude::*;

use self::progress::{Phase, Progress};
use crate::api;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, PageHeader, PolledView, table_card, with_code,
};
use crate::live_context::use_live;
use crate::loader::{Loader, use_loader};

const REFRESH_MS: u32 = 2000;
const BACK_UP: &str = "back-up";

const NEXT_STEPS: &str = "No further member was restarted. To resume, fix the cause and start the upgrade again. To \
    downgrade, reinstall the previous package on every host, run `sudo systemctl restart kvorum` where the member is \
    down, and start the upgrade again.";

/// State of the cluster that the page shows.
struct Status {
    plan: UpgradePlan,
    has_backups: bool,
}

async fn fetch_status() -> Result<Status, ApiError> {
    let backups = api::get(endpoints::GetBackupOverview).await?;
    Ok(Status {
        plan: api::get(endpoints::GetUpgradePlan).await?,
        has_backups: backups.state.is_some() || backups.setting(BACKUP_TARGET).is_some(),
    })
}

#[component]
pub(crate) fn UpgradePage() -> impl IntoView {
    let confirm = ConfirmContext::provide();
    let progress = Progress::default();
    let Loader {
        last: cluster,
        status,
    } = use_loader(|| (), |()| fetch_status())
        .poll(REFRESH_MS)
        .reload_on(move || progress.messages.read().len());

    let table = Signal::derive(move || cluster.get().map(|cluster| members_table(&cluster.plan)));
    let blocker = Memo::new(move |_| {
        let blocker = cluster.get()?.plan.blocker(true);
        blocker.filter(|_| !progress.is_running())
    });
    let notice = move || {
        let text = sentence(&blocker.get()?);
        Some(view! { <p class="inline-notice" role="status"><span>{text}</span></p> })
    };

    view! {
        <div class="page">
            <PageHeader help="Install the new package on every host, then restart the members here, one at a time.">
                {upgrade_button(cluster, progress, confirm)}
            </PageHeader>
            {progress_card(progress)}
            <PolledView status lines=6>
                {notice}
                {table_card(table, false, confirm)}
                {feature_level_card(progress, confirm)}
            </PolledView>
            <ConfirmDialog confirm/>
        </div>
    }
    .into_any()
}

/// Starts the upgrade, or pauses it while it runs.
fn upgrade_button(
    cluster: Memo<Option<Arc<Status>>>,
    progress: Progress,
    confirm: ConfirmContext,
) -> AnyView {
    // The server rejects all modifications when login is disabled.
    let user = use_auth().current_user();
    let can_start = move || {
        let is_ready = |cluster: Arc<Status>| {
            cluster.plan.next_member().is_some() && cluster.plan.blocker(true).is_none()
        };
        user.with(Option::is_some) && cluster.get().is_some_and(is_ready)
    };

    let is_disabled = move || match progress.phase.get() {
        Phase::Running => false,
        Phase::Pausing => true,
        Phase::NotStarted | Phase::Ended(_) => !can_start(),
    };
    let label = move || match progress.phase.get() {
        Phase::Running => "Pause",
        Phase::Pausing => "Pausing…",
        Phase::NotStarted | Phase::Ended(_) => "Start upgrade",
    };
    let on_click = move |_| {
        if progress.phase.get_untracked() == Phase::Running {
            progress.phase.set(Phase::Pausing);
        } else if let Some(cluster) = cluster.get_untracked() {
            confirm.open(start_form(&cluster, progress));
        }
    };

    view! { <button class="primary" disabled=is_disabled on:click=on_click>{label}</button> }
        .into_any()
}

fn start_form(cluster: &Status, progress: Progress) -> Form {
    let has_backups = cluster.has_backups;
    let allow_downtime = cluster.plan.needs_downtime();

    let mut fields = vec![if has_backups {
        FormField::checkbox(BACK_UP, "Take a backup first", true)
    } else {
        FormField::note("Backups are off, so no backup is taken first.")
    }];
    if allow_downtime {
        fields.push(FormField::note(
            "With fewer than three voters, the cluster is unavailable during each restart.",
        ));
    }

    let start = move |values: FormValues| async move {
        progress.start(RollingUpgrade {
            allow_downtime,
            back_up: values.is_checked(BACK_UP),
            timeout: RollingUpgrade::DEFAULT_TIMEOUT,
        });
        Ok(FormOutcome::Close)
    };
    let command = move |values: &FormValues| {
        let mut command = "sudo kvorum upgrade".to_owned();
        if allow_downtime {
            command += " --allow-downtime";
        }
        if has_backups && !values.is_checked(BACK_UP) {
            command += " --skip-backup";
        }
        command
    };

    Form::new("Start the upgrade?", "Upgrade", fields, start)
        .text("The members restart one at a time, the leader last. Leaving this page pauses the upgrade.")
        .command(command)
}

fn members_table(plan: &UpgradePlan) -> DataTable {
    let row = |member: &UpgradeMember| {
        let role = match member.role {
            MemberRole::Leader => "Leader",
            MemberRole::Follower if member.binary == BinaryState::Unknown => "Voter",
            MemberRole::Follower => "Follower",
            MemberRole::Learner => "Learner",
        };
        let running = member.version.as_deref().unwrap_or("Unknown");
        let installed = match &member.binary {
            BinaryState::Current => running,
            BinaryState::Replaced { version } => version,
            _ => "Unknown",
        };

        let (level, state) = match &member.binary {
            BinaryState::Restarting => ("neutral", "Restarting"),
            BinaryState::Unknown => ("warning", "Unreachable"),
            BinaryState::Unusable { .. } => ("critical", "Unusable binary"),
            BinaryState::Replaced { .. } => ("neutral", "Restart pending"),
            BinaryState::Current if member.is_healthy => ("good", "Up to date"),
            BinaryState::Current => ("warning", "Catching up"),
        };

        TableRow {
            id: member.id.to_string(),
            cells: vec![
                Cell::text(&member.name),
                Cell::text(role),
                Cell::text(running),
                Cell::text(installed),
                Cell::Badge(level, state.to_owned(), String::new()),
            ],
            actions: Vec::new(),
        }
    };

    // By name, so that the rows stay in place while the restart order changes.
    let mut members: Vec<_> = plan.members.iter().collect();
    members.sort_by(|a, b| a.name.cmp(&b.name));
    DataTable {
        title: "Members".to_owned(),
        columns: &["Member", "Role", "Running", "Installed", "Status"],
        rows: members.into_iter().map(row).collect(),
        ..DataTable::default()
    }
}

/// Shows the steps so far, and how the upgrade ended.
fn progress_card(progress: Progress) -> AnyView {
    let line = |text: &String| view! { <li>{with_code(text)}</li> };
    let lines = move || {
        let messages = progress.messages;
        messages.with(|messages| messages.iter().map(line).collect_view())
    };

    let summary = Memo::new(move |_| progress.phase.with(describe));
    let is_complete = move || progress.phase.get() == Phase::Ended(Ok(UpgradeOutcome::Complete));
    // This tab still runs the console of the previous version.
    let reload = move || {
        is_complete().then(
            || view! { <a class="button" href="/upgrade" rel="external">"Reload console"</a> },
        )
    };

    view! {
        <Show when=move || progress.phase.get() != Phase::NotStarted>
            <section class="card table-card upgrade-progress" data-level=move || summary.get().0>
                <header><h2 aria-live="polite">{move || summary.get().1}</h2>{reload}</header>
                <p class="muted">{move || with_code(&summary.get().2)}</p>
                <div role="log" aria-label="Upgrade progress"><ol>{lines}</ol></div>
            </section>
        </Show>
    }
    .into_any()
}

/// Returns the level, title and explanation of a phase.
fn describe(phase: &Phase) -> (&'static str, String, String) {
    let (level, title, text) = match phase {
        Phase::NotStarted | Phase::Running | Phase::Pausing => (
            "neutral",
            "Upgrade in progress",
            "Keep this page open. It is disconnected briefly while its own member restarts.",
        ),
        Phase::Ended(Ok(UpgradeOutcome::Paused)) => {
            ("neutral", "Upgrade paused", "Start it again to resume.")
        }
        Phase::Ended(Ok(UpgradeOutcome::Complete | UpgradeOutcome::NothingToUpgrade)) => (
            "good",
            "Upgrade complete",
            "Every member runs the binary that is installed on its host.",
        ),
        Phase::Ended(Ok(UpgradeOutcome::MixedVersions)) => (
            "neutral",
            "Members run different versions",
            "Install the same package on every host, then start the upgrade again.",
        ),
        Phase::Ended(Err(error)) => {
            let (title, reason, advice) = match error {
                UpgradeError::Blocked(reason) => ("Upgrade not started".to_owned(), reason, ""),
                UpgradeError::Backup(reason) => (
                    "Backup failed".to_owned(),
                    reason,
                    "No member was restarted.",
                ),
                UpgradeError::Stopped { member, reason } => {
                    (format!("Upgrade stopped at {member}"), reason, NEXT_STEPS)
                }
            };
            return ("critical", title, format!("{} {advice}", sentence(reason)));
        }
    };
    (level, title.to_owned(), text.to_owned())
}

/// Shows until when a downgrade is possible, with a button that ends this period.
fn feature_level_card(progress: Progress, confirm: ConfirmContext) -> AnyView {
    let live = use_live().live;
    let user = use_auth().current_user();
    let status = Memo::new(move |_| {
        live.with(|live| {
            live.overview
                .as_ref()
                .map(|overview| overview.feature_level)
        })
    });

    let text = move || {
        let status = status.get()?;
        Some(match status.next_level.zip(status.remaining_ms) {
            Some((next, remaining_ms)) => format!(
                "The cluster is at feature level {}, and moves to level {next} in {}. You can downgrade until then. {}",
                status.level,
                format::duration(remaining_ms),
                status.notice().unwrap_or_default().replace('`', "")
            ),
            None => format!(
                "The cluster is at feature level {}. Its members can run any kvorum version that supports this level.",
                status.level
            ),
        })
    };

    let can_finalize = Memo::new(move |_| {
        let is_waiting = status
            .get()
            .is_some_and(|status| status.next_level.is_some());
        is_waiting && user.with(Option::is_some) && !progress.is_running()
    });
    let finalize = move |_| {
        confirm.open(Confirmation::new(
            "Finalize the upgrade?".to_owned(),
            "This raises the feature level now. Afterward, members cannot be downgraded."
                .to_owned(),
            "Finalize",
            "sudo kvorum upgrade finalize".to_owned(),
            || api::change(endpoints::FinalizeUpgrade, Empty {}),
        ));
    };
    let button = move || {
        can_finalize
            .get()
            .then(|| view! { <button on:click=finalize>"Finalize upgrade"</button> })
    };

    view! {
        <section class="card table-card">
            <header><h2>"Feature level"</h2>{button}</header>
            <p class="muted">{text}</p>
        </section>
    }
    .into_any()
}
