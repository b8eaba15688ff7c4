//! Root of the app: routes, contexts, and the frame around every page.

use kvorum_console_api::health::{Severity, assess_disks};
use leptos::prelude::*;
use leptos_router::components::Router;
use leptos_router::hooks::use_location;
use leptos_router::location::{BrowserUrl, LocationProvider};
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

use crate::auth::{AuthContext, use_auth};
use crate::components::{CommandPalette, Nav, ShortcutDialog, TopBar};
use crate::last_answer::{self, use_repeated_value};
use crate::live::LiveState;
use crate::live_context::{DiskReports, LiveContext, use_live};
use crate::pages::{
    AboutPage, DiskPage, KeysPage, LatencyPage, LeasesPage, LoginPage, MaintenancePage,
    MembersPage, NotFoundPage, OverviewPage, SecurityPage, SettingsPage, SetupPage, UsersPage,
    WatchesPage,
};
use crate::polling::repeat_while_open;
use crate::settings::Settings;
use crate::shortcuts::{self, EscapeTarget};
use crate::{api, page_list};

const DISKS_REFRESH_MS: u32 = 30_000;

/// Replaces the loading page by the app.
pub(crate) fn mount() {
    if let Some(loading) = document().get_element_by_id("loading") {
        loading.remove();
    }
    mount_to_body(App);
}

#[component]
fn App() -> impl IntoView {
    Settings::provide();
    let live: RwSignal<LiveState> = RwSignal::default();
    let clock_ms = RwSignal::new(api::now_ms());
    let disks: RwSignal<DiskReports> = RwSignal::default();
    let now = LiveContext {
        live,
        clock_ms,
        summary: Memo::new(move |_| {
            let health = live.with(|live| live.summary(clock_ms.get()))?;
            Some(disks.with(|disks| assess_disks(disks, health)))
        }),
        disks,
    };
    provide_context(now);
    provide_context(EscapeTarget(RwSignal::new(None)));

    let admitted = AuthContext::provide().can_view();
    // Data is received while it may be shown, and deleted when the session ends.
    Effect::new(move || {
        if admitted.get() {
            api::subscribe(now.live);
        } else {
            api::unsubscribe();
            now.live.set(LiveState::default());
        }
    });
    set_interval(
        move || now.clock_ms.set(api::now_ms()),
        std::time::Duration::from_secs(1),
    );

    view! {
        <Router>
            <RootView/>
        </Router>
    }
}

/// Shows the setup page, the login page or the app.
#[component]
fn RootView() -> impl IntoView {
    let admitted = use_auth().can_view();
    let path = use_location().pathname;
    let is_setup = Memo::new(move |_| path.with(|path| path == "/setup"));
    move || match (is_setup.get(), admitted.get()) {
        (true, _) => view! { <SetupPage/> }.into_any(),
        (false, true) => view! { <Shell/> }.into_any(),
        (false, false) => view! { <LoginPage/> }.into_any(),
    }
}

#[component]
fn Shell() -> impl IntoView {
    let help = RwSignal::new(false);
    let palette = RwSignal::new(false);
    shortcuts::listen(help, palette, expect_context());
    announce_route();
    update_title();
    update_disks();

    let path = use_location().pathname;
    let is_root = use_auth().is_root();
    let page = move || {
        let path = path.get();
        if page_list::find(&path).is_some_and(|it| it.for_root) && !is_root.get() {
            view! { <ForRoot/> }.into_any()
        } else {
            page(&path)
        }
    };

    // The router changes the address bar only once it hears that the page is shown.
    let router: BrowserUrl = expect_context();
    Effect::new(move || {
        path.track();
        router.ready_to_complete();
    });

    view! {
        <a class="skip" href="#main">"Skip to content"</a>
        <div class="shell">
            <Nav/>
            <TopBar help palette/>
            <main id="main" tabindex="-1">
                {page}
            </main>
        </div>
        <ShortcutDialog open=help/>
        <CommandPalette open=palette/>
    }
}

/// Shown in place of a page that only administrators can read.
#[component]
fn ForRoot() -> impl IntoView {
    view! {
        <div class="page">
            <h1 tabindex="-1">"For administrators"</h1>
            <p class="quiet">"Only users with the role root can see this page."</p>
        </div>
    }
}

/// Returns the page for a path. The router's own `Routes` would add 15 kB to what a first visit downloads.
fn page(path: &str) -> AnyView {
    match path.trim_end_matches('/') {
        "" => view! { <OverviewPage/> }.into_any(),
        "/keys" => view! { <KeysPage/> }.into_any(),
        "/watches" => view! { <WatchesPage/> }.into_any(),
        "/leases" => view! { <LeasesPage/> }.into_any(),
        "/members" => view! { <MembersPage/> }.into_any(),
        "/latency" => view! { <LatencyPage/> }.into_any(),
        "/disk" => view! { <DiskPage/> }.into_any(),
        "/users" => view! { <UsersPage/> }.into_any(),
        "/maintenance" => view! { <MaintenancePage/> }.into_any(),
        "/security" => view! { <SecurityPage/> }.into_any(),
        "/settings" => view! { <SettingsPage/> }.into_any(),
        "/about" => view! { <AboutPage/> }.into_any(),
        _ => view! { <NotFoundPage/> }.into_any(),
    }
}

/// Returns the window title for a path. It begins with `alert`, as a browser tab shows only the first words.
fn title(path: &str, alert: Option<&str>) -> String {
    let page = page_list::find(path).map_or("No such page", |page| page.name);
    match alert {
        Some(alert) => format!("{alert} · {page} · kvorum"),
        None => format!("{page} · kvorum"),
    }
}

/// Asks all members for their disks now and then, as writes are refused while one is full.
fn update_disks() {
    let again = RwSignal::new(0);
    repeat_while_open(again, DISKS_REFRESH_MS);
    let state = use_repeated_value(Memo::new(|_| ()), again, |()| api::disk_reports());
    let answer = last_answer::answer(state);
    let disks = use_live().disks;
    Effect::new(move || disks.set(answer.get().unwrap_or_default()));
}

/// Keeps the window title up to date.
fn update_title() {
    let path = use_location().pathname;
    let summary = use_live().summary;
    let alert = Memo::new(move |_| {
        let summary = summary
            .get()
            .filter(|summary| summary.severity != Severity::Good);
        summary.map(|summary| summary.title)
    });
    Effect::new(move || document().set_title(&title(&path.get(), alert.get().as_deref())));
}

/// Moves the focus to the heading of a new page, as a full page load would. Not called for the first page.
fn announce_route() {
    let location = use_location();
    Effect::new(move |before: Option<String>| {
        let path = location.pathname.get();
        if before.is_some_and(|before| before != path) {
            // The new page is in the document in the next frame.
            request_animation_frame(|| {
                let heading = document().query_selector("main h1").ok().flatten();
                if let Some(heading) =
                    heading.and_then(|found| found.dyn_into::<HtmlElement>().ok())
                {
                    let _ = heading.focus();
                }
            });
        }

        path
    });
}
