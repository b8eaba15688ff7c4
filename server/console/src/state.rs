//! State that all handlers share.

use std::sync::Arc;

use axum::BoxError;
use axum::extract::State;
use axum::http::header;
use axum::response::sse::{self, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::future::ready;
use futures_util::{Stream, StreamExt};
use kvorum_backup::BackupService;
use kvorum_member::{ConnectionInfo, MemberHandle};
use kvorum_pki::acme::AcmeStatus;
use tokio::sync::watch;

use crate::ConsoleOptions;
use crate::backups::view_slots::ViewSlots;
use crate::keys::bulk_state::BulkChanges;
use crate::login::{Caller, Gate};
use crate::members::host_info::ClientTls;
use crate::members::process_info::ProcessInfo;
use crate::members::queries::ClusterQueries;
use crate::metrics::overview_reader::OverviewReader;
use crate::metrics::overview_stream::OverviewStream;
use crate::notifications::shared::Notifications;
use crate::store::keys::KeyStore;
use crate::watches::tail_limit::TailLimit;

pub(crate) struct ConsoleState {
    pub(crate) member: MemberHandle,
    pub(crate) client_tls: ClientTls,
    pub(crate) store: KeyStore,
    pub(crate) status: Arc<OverviewReader>,
    pub(crate) feed: Arc<OverviewStream>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) members: ClusterQueries,
    pub(crate) notifications: Notifications,
    pub(crate) tails: TailLimit,
    pub(crate) backups: BackupService,
    pub(crate) backup_views: ViewSlots,
    pub(crate) bulk: BulkChanges,
    pub(crate) public: Option<watch::Receiver<AcmeStatus>>,
}

impl ConsoleState {
    /// Creates the state and starts the sampling task.
    pub(crate) fn new(
        member: MemberHandle,
        process: ProcessInfo,
        options: &ConsoleOptions,
    ) -> Arc<Self> {
        let status = OverviewReader::new(member.clone(), options.cluster_name.clone());
        let status = Arc::new(status.with_checks(process.health.subscribe()));
        Arc::new(Self {
            backups: process.backup_service.clone(),
            backup_views: ViewSlots::default(),
            client_tls: process.host.client_tls,
            store: KeyStore::new(member.clone()),
            feed: OverviewStream::start(Arc::clone(&status), options.stopping.clone()),
            status,
            gate: Arc::new(Gate::new(options.login, options.https, member.clone())),
            notifications: process.notifications.clone(),
            members: ClusterQueries::new(member.clone(), process),
            tails: TailLimit::default(),
            bulk: BulkChanges::default(),
            public: options.public.clone(),
            member,
        })
    }
}

pub(crate) type ConsoleStateExt = State<Arc<ConsoleState>>;

/// Returns a response that streams events until the client's session ends or the process stops.
pub(crate) fn event_stream<E: Into<BoxError> + Send + 'static>(
    console: &ConsoleState,
    caller: Caller,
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
