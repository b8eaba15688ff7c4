//! Changes page: who changed what under a folder, with the diffs of one entry, and the way to roll it back.

mod delivery;
mod entry;
mod list;
mod pages;
mod toolbar;

use kvorum_admin_api::backups::OpenBackupRequest;
use kvorum_admin_api::changes::{ChangeList, RevisionRange};
use kvorum_admin_api::queries::ChangeQuery;
use kvorum_admin_api::{ErrorCode, base64, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::dialogs::confirm::form::{Form, FormOutcome, FormValues};
use kvorum_ui_logic::pages::keys::changes::follow_selection;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::access::{NotReadable, PartialNotice};
use super::past::{fetch_past_sources, locate, parse_point, point_fields};
use super::plan::{PlanDialog, Rollback};
use super::revision::use_revision_range;
use crate::auth::use_auth;
use crate::components::{
    ConfirmContext, ConfirmDialog, ErrorView, FormError, PageHeader, Skeleton,
};
use crate::loader::{Loader, use_loader};
use crate::query::use_query;
use crate::submit::use_submit;
use crate::{api, time_zone};
use entry::{EntryPanel, Selected};
use list::Entries;
use pages::Pages;
use toolbar::Toolbar;

/// A URL, and the revisions of its selected entry.
type Selection = (ChangesUrl, Vec<RevisionRange>);

#[component]
pub(crate) fn ChangesPage() -> impl IntoView {
    let query = use_query();
    let url = Memo::new(move |_| query.with(ChangesUrl::parse));

    let confirm = ConfirmContext::provide();
    let dialog = PlanDialog::provide();

    let pages = Pages::load(url);
    let list = Memo::new(move |_| pages.list.get().unwrap_or_default());

    let (selected, detail) = use_selection(url, pages);
    let rollback_failure = open_requested_rollback(url, dialog);
    let failure = Signal::derive(move || rollback_failure.get().or(pages.older.failure.get()));
    Effect::watch(
        move || dialog.written.track(),
        move |(), _, _| pages.resume(),
        false,
    );

    let state = Memo::new(move |_| {
        let failure = pages.first.status.failure.get();
        let is_readable = failure
            .as_ref()
            .is_none_or(|failure| failure.code != Some(ErrorCode::Forbidden));
        (is_readable, pages.list.with(Option::is_some), failure)
    });
    let entries = move || match state.get() {
        (false, ..) => view! { <NotReadable all="/keys/changes"/> }.into_any(),
        (_, true, _) => view! {
            <div class="card entries">
                <div>
                    <Entries url list selected/>
                    {pages.end_of_list()}
                </div>
                <Footer url list/>
            </div>
        }
        .into_any(),
        (_, _, Some(failure)) => {
            view! { <ErrorView failure reload=pages.first.status.reload/> }.into_any()
        }
        _ => view! { <div class="card"><Skeleton lines=8/></div> }.into_any(),
    };

    let resume = Callback::new(move |()| pages.resume());
    let is_paused = Signal::from(pages.is_paused);
    view! {
        <div class="page changes" class:selected=move || url.with(|url| !url.entry.is_empty())>
            <PageHeader/>
            <Toolbar url list is_paused resume freshness=pages.freshness/>
            <PartialNotice prefix=Signal::derive(move || url.get().prefix)/>
            <FormError failure/>
            <div class="columns">
                <section class="browser" aria-label="Changes">{entries}</section>
                <Show when=move || selected.with(|selected| !selected.is_empty())><EntryPanel url detail/></Show>
            </div>
            <ConfirmDialog confirm/>
            {dialog.view()}
        </div>
    }
    .into_any()
}

/// Returns the revisions of the selected entry, and the diffs of exactly those.
///
/// Without one in the URL, the newest entry is selected. It stays so when others arrive, so that it can be read.
fn use_selection(
    url: Memo<ChangesUrl>,
    pages: Pages,
) -> (Memo<Vec<RevisionRange>>, Loader<Option<Selected>>) {
    let selection = Memo::new(move |before: Option<&Selection>| {
        let url = url.get();
        let kept = before.filter(|(before, _)| *before == url);
        let chosen = kept.map_or(&url.entry, |(_, kept)| kept).clone();

        let revisions = pages.list.with(|list| {
            let entries = list.as_ref().map_or(&[][..], |list| &list.entries);
            match entries.first() {
                Some(newest) if chosen.is_empty() => newest.revisions(),
                _ => follow_selection(chosen, entries),
            }
        });
        (url, revisions)
    });
    let selected = Memo::new(move |_| selection.get().1);

    let request = move || (url.read().prefix.clone(), selected.get());
    let detail = use_loader(request, move |(prefix, revisions)| async move {
        let Some(last) = revisions.last() else {
            return Ok(None);
        };

        let query = ChangeQuery {
            prefix: None,
            prefix64: Some(base64::encode_url(&prefix)),
            only_readable: true,
            revision: last.last,
            revisions: Some(RevisionRange::format_list(&revisions)),
        };
        let detail = api::call(endpoints::GetChange, &query).await?;
        Ok(Some(Selected {
            prefix,
            revisions,
            detail,
        }))
    });
    (selected, detail)
}

/// Opens the preview that a link to undo a deletion has requested, and removes that request from the URL. Returns the error.
fn open_requested_rollback(url: Memo<ChangesUrl>, dialog: PlanDialog) -> Memo<Option<ApiError>> {
    let request = use_submit();
    let navigate = use_navigate();
    let is_root = use_auth().is_root();

    Effect::new(move || {
        let url = url.get();
        let Some(revision) = url.roll_back_to else {
            return request.clear();
        };
        let options = NavigateOptions {
            replace: true,
            ..NavigateOptions::default()
        };
        navigate(&url.unselected().href(), options);

        let point = OpenBackupRequest {
            revision: Some(revision),
            ..OpenBackupRequest::default()
        };
        let is_root = is_root.get_untracked();
        request.restart(async move {
            dialog.recreate(Rollback::of_folder(
                url.prefix,
                locate(point, is_root).await?,
            ));
            Ok(())
        });
    });
    request.failure
}

/// Says how far back a rollback can go, and offers one to any time.
#[component]
fn Footer(url: Memo<ChangesUrl>, list: Memo<ChangeList>) -> impl IntoView {
    let (confirm, dialog): (ConfirmContext, PlanDialog) = (expect_context(), expect_context());
    let auth = use_auth();
    let is_root = auth.is_root().get_untracked();
    let sources = use_loader(move || is_root, fetch_past_sources);

    let history = move || {
        let unix_ms = list.with(|list| list.history_start_unix_ms)?;
        Some(format!(
            "The history begins at {}. ",
            time_zone::short(unix_ms)
        ))
    };
    let backups = move || {
        let sources = sources.get()?;
        let ranges = sources.backups.as_ref()?;
        let unix_ms = ranges.iter().map(|range| range.from_unix_ms).min()?;
        Some(format!(
            "The backups go back to {}.",
            time_zone::short(unix_ms.unsigned_abs())
        ))
    };

    let range = use_revision_range();
    let choose =
        move |_| {
            let prefix = url.get_untracked().prefix;
            let submit = move |values: FormValues| {
                let prefix = prefix.clone();
                async move {
                    let past = locate(parse_point(&values)?, is_root).await?;
                    dialog.roll_back(Rollback::of_folder(prefix, past));
                    Ok::<_, ApiError>(FormOutcome::Close)
                }
            };
            let form = Form::new(
                "Roll back",
                "Preview",
                point_fields(range.get_untracked(), false),
                submit,
            );
            confirm.open(form.text(
                "Restore this folder to an earlier state. You will see the differences first.",
            ));
        };

    view! {
        <footer>
            <span class="muted">{history}{backups}</span>
            <Show when=move || url.with(|url| auth.can_change_folder(&url.prefix))>
                <button class="text-button" on:click=choose>"Roll back to a time…"</button>
            </Show>
        </footer>
    }
    .into_any()
}
