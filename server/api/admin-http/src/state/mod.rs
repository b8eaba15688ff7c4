//! State that all handlers share.

mod accounts;
pub(crate) mod overview_stream;

use std::sync::Arc;

use axum::BoxError;
use axum::http::header;
use axum::response::sse::{self, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::future::ready;
use futures_util::{Stream, StreamExt};
use kvorum_admin::Admin;
use kvorum_keys::store::KeyStore;
use kvorum_member::{ConnectionInfo, MemberHandle};
use kvorum_pki::acme::AcmeStatus;
use tokio::sync::watch;

use crate::login::{ConsoleCaller, Gate};
use crate::options::ConsoleOptions;
use accounts::Accounts;
use overview_stream::OverviewStream;

pub(crate) struct ConsoleState {
    pub(crate) admin: Admin,
    pub(crate) member: MemberHandle,
    pub(crate) store: KeyStore,
    pub(crate) feed: Arc<OverviewStream>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) accounts: Accounts,
    pub(crate) public: Option<watch::Receiver<AcmeStatus>>,
}

impl ConsoleState {
    /// Creates the state and starts the sampling task.
    pub(crate) fn new(admin: Admin, options: &ConsoleOptions) -> Arc<Self> {
        let member = admin.member.clone();
        Arc::new(Self {
            store: admin.store.clone(),
            feed: OverviewStream::start(admin.clone(), options.stopping.clone()),
            gate: Arc::new(Gate::new(
                options.login,
                options.https || options.advertised_origin.is_some(),
                member.clone(),
            )),
            accounts: Accounts::default(),
            public: options.public.clone(),
            admin,
            member,
        })
    }
}

/// Returns a response that streams events until the client's session ends or the process stops.
pub(crate) fn event_stream<E: Into<BoxError> + Send + 'static>(
    console: &ConsoleState,
    caller: ConsoleCaller,
    peer: ConnectionInfo,
    events: impl Stream<Item = Result<sse::Event, E>> + Send + 'static,
) -> Response {
    let gate = Arc::clone(&console.gate);
    let events = events
        .take_while(move |_| ready(gate.may_stream(&caller, &peer)))
        .take_until(console.feed.stopped());
    let mut response = Sse::new(events)
        .keep_alive(KeepAlive::default())
        .into_response();
    response.headers_mut().insert(
        header::CACHE_CONTROL,
        header::HeaderValue::from_static("no-store"),
    );
    response
}
