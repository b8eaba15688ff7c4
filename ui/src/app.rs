//! Root component: routing, shared contexts, and the layout around every page.

use kvorum_admin_api::health::Severity;
use kvorum_ui_logic::live::LiveState;
use kvorum_ui_logic::page_list;
use leptos::prelude::*;
use leptos_router::components::{FlatRoutes, Route, Router};
use leptos_router::hooks::use_location;
use leptos_router::location::{BrowserUrl, LocationProvider};
use leptos_router::path;
use wasm_bindgen::JsCast;
use web_sys::HtmlElement;

use crate::api;
use crate::auth::{AuthContext, use_auth};
use crate::live_context::{LiveContext, use_live};
use crate::loader::Edits;
use crate::pages::{
    AccountPage, ApplicationsPage, BackupsPage, CertificatesPage, ChangesPage, ClientsPage,
    DiskPage, EventsPage, KeysPage, LatencyPage, LeasesPage, LoginPage, LogsPage, MembersPage,
    MetricsPage, NotFoundPage, NotificationsPage, OverviewPage, RecoveryPage, SettingsPage,
    SetupPage, StoragePage, UpgradePage, UsersPage, WatchesPage,
};
use crate::settings::Settings;
use crate::shell::{
    CommandPalette, IdleTopBar, Nav, OtherConsoles, ShortcutDialog, TopBar, keep_place,
};
use crate::shortcuts::{self, EscapeTarget};
use crate::tab_storage;

/// Replaces the loading screen with the app.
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
    let context = LiveContext {
        live,
        clock_ms,
        connection: Memo::new(move |_| live.read().connection_status(clock_ms.get())),
        summary: Memo::new(move |_| live.with(|live| live.summary(clock_ms.get()))),
    };
    provide_context(context);
    provide_context(Edits::default());
    provide_context(EscapeTarget(RwSignal::new(None)));

    tab_storage::warn_before_closing();

    let auth = AuthContext::provide();
    let (authorized, is_idle) = (auth.can_view(), auth.is_idle());
    // The state includes checks that only root may see, so it is discarded when the session ends or becomes idle.
    Effect::new(move || {
        let (authorized, is_idle) = (authorized.get(), is_idle.get());
        api::unsubscribe();
        context.live.set(LiveState::default());
        if authorized || is_idle {
            api::subscribe(context.live);
        }
    });
    set_interval(
        move || context.clock_ms.set(api::now_ms()),
        std::time::Duration::from_secs(1),
    );

    view! {
        <Router>
            <RootView/>
        </Router>
    }
}

/// Shows the screen for the path and the state of the session.
#[component]
fn RootView() -> impl IntoView {
    let auth = use_auth();
    let (authorized, is_idle) = (auth.can_view(), auth.is_idle());
    let path = use_location().pathname;
    let screen = Memo::new(move |_| match path.get().as_str() {
        "/setup" => Screen::Setup,
        _ if authorized.get() => Screen::App,
        "/" if is_idle.get() && !auth.wants_sign_in.get() => Screen::Dashboard,
        _ => Screen::Login,
    });

    // The router updates the address bar only after a notice that the page has rendered, and only the routes of `Shell` send one.
    let router: BrowserUrl = expect_context();
    Effect::new(move || {
        path.track();
        router.ready_to_complete();
    });

    // Keyed, so that nothing of the app stays on the screen of an idle session.
    let render = |screen| match screen {
        Screen::Setup => view! { <SetupPage/> }.into_any(),
        Screen::App => view! { <Shell/> }.into_any(),
        Screen::Dashboard => view! { <Dashboard/> }.into_any(),
        Screen::Login => view! { <LoginPage/> }.into_any(),
    };
    view! { <For each=move || [screen.get()] key=|screen| *screen children=render/> }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Screen {
    Setup,
    App,
    /// The Overview of an idle session.
    Dashboard,
    Login,
}

/// The Overview without the navigation, as it stays on a wall. Its links lead to the login page.
#[component]
fn Dashboard() -> impl IntoView {
    update_title();
    view! {
        <IdleTopBar/>
        <main id="main" tabindex="-1"><OverviewPage/></main>
    }
}

#[component]
fn Shell() -> impl IntoView {
    let help = RwSignal::new(false);
    let palette = RwSignal::new(false);
    shortcuts::listen(help, palette, expect_context());
    announce_route();
    keep_place();
    update_title();

    view! {
        <a class="skip" href="#main">"Skip to content"</a>
        <div class="shell">
            <Nav/>
            <TopBar help palette/>
            <main id="main" tabindex="-1">
                <OtherConsoles/>
                <Pages/>
            </main>
        </div>
        <ShortcutDialog open=help/>
        <CommandPalette open=palette/>
    }
}

/// Placeholder for a page that the user lacks the role for.
#[component]
fn AccessDenied() -> impl IntoView {
    view! {
        <div class="page">
            <h1 tabindex="-1">"Access denied"</h1>
            <p class="muted">"Your roles do not cover this page."</p>
        </div>
    }
}

#[component]
fn Pages() -> impl IntoView {
    view! {
        <FlatRoutes fallback=NotFoundPage>
            <Route path=path!("/") view=|| if_admitted(OverviewPage)/>
            <Route path=path!("/keys") view=|| if_admitted(KeysPage)/>
            <Route path=path!("/keys/changes") view=|| if_admitted(ChangesPage)/>
            <Route path=path!("/watches") view=|| if_admitted(WatchesPage)/>
            <Route path=path!("/leases") view=|| if_admitted(LeasesPage)/>
            <Route path=path!("/members") view=|| if_admitted(MembersPage)/>
            <Route path=path!("/metrics/latency") view=|| if_admitted(LatencyPage)/>
            <Route path=path!("/storage/disks") view=|| if_admitted(DiskPage)/>
            <Route path=path!("/users") view=|| if_admitted(UsersPage)/>
            <Route path=path!("/storage") view=|| if_admitted(StoragePage)/>
            <Route path=path!("/certificates") view=|| if_admitted(CertificatesPage)/>
            <Route path=path!("/settings") view=|| if_admitted(SettingsPage)/>
            <Route path=path!("/events") view=|| if_admitted(EventsPage)/>
            <Route path=path!("/backups") view=|| if_admitted(BackupsPage)/>
            <Route path=path!("/clients") view=|| if_admitted(ClientsPage)/>
            <Route path=path!("/applications") view=|| if_admitted(ApplicationsPage)/>
            <Route path=path!("/logs") view=|| if_admitted(LogsPage)/>
            <Route path=path!("/metrics") view=|| if_admitted(MetricsPage)/>
            <Route path=path!("/notifications") view=|| if_admitted(NotificationsPage)/>
            <Route path=path!("/recovery") view=|| if_admitted(RecoveryPage)/>
            <Route path=path!("/upgrade") view=|| if_admitted(UpgradePage)/>
            <Route path=path!("/account") view=|| if_admitted(AccountPage)/>
        </FlatRoutes>
    }
}

/// Renders the page of the current path, if the user has the role for it.
fn if_admitted<V: IntoView + 'static>(page: fn() -> V) -> AnyView {
    let path = use_location().pathname.get_untracked();
    let (info, rights) = (page_list::find(&path), use_auth().rights());
    let content = move || {
        if info.is_none_or(|info| info.admits(rights.get())) {
            page().into_any()
        } else {
            AccessDenied().into_any()
        }
    };
    content.into_any()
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
    let cluster = use_live().select(|overview| overview.identity.cluster_name.clone());

    Effect::new(move || {
        let title = page_list::window_title(&path.get(), &cluster.get(), alert.get().as_deref());
        document().set_title(&title);
    });
}

/// Moves the focus to the heading after navigation, for screen readers. Does nothing on the initial page load.
fn announce_route() {
    let location = use_location();
    Effect::new(move |previous: Option<String>| {
        let path = location.pathname.get();
        if previous.is_some_and(|previous| previous != path) {
            // The new page is not in the DOM until the next frame.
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
