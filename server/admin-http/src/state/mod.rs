//! State that all handlers share.

pub(crate) mod bulk_changes;
pub(crate) mod overview_stream;
pub(crate) mod tail_limit;
pub(crate) mod view_slots;

use std::sync::Arc;

use axum::BoxError;
use axum::extract::{FromRequestParts, State};
use axum::http::header;
use axum::http::request::Parts;
use axum::response::sse::{self, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use futures_util::future::ready;
use futures_util::{Stream, StreamExt};
use kvorum_admin::{Actor, Admin};
use kvorum_admin_api::ErrorCode;
use kvorum_member::{ConnectionInfo, MemberHandle};
use kvorum_pki::acme::AcmeStatus;
use tokio::sync::watch;

use crate::error::ApiError;
use crate::login::{Caller, Gate};
use crate::options::ConsoleOptions;
use crate::store::keys::KeyStore;
use bulk_changes::BulkChanges;
use overview_stream::OverviewStream;
use tail_limit::TailLimit;
use view_slots::ViewSlots;

pub(crate) struct ConsoleState {
    pub(crate) admin: Admin,
    pub(crate) member: MemberHandle,
    pub(crate) store: KeyStore,
    pub(crate) feed: Arc<OverviewStream>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) tails: TailLimit,
    pub(crate) backup_views: ViewSlots,
    pub(crate) bulk: BulkChanges,
    pub(crate) public: Option<watch::Receiver<AcmeStatus>>,
}

impl ConsoleState {
    /// Creates the state and starts the sampling task.
    pub(crate) fn new(admin: Admin, options: &ConsoleOptions) -> Arc<Self> {
        let member = admin.member.clone();
        Arc::new(Self {
            backup_views: ViewSlots::default(),
            store: KeyStore::new(member.clone()),
            feed: OverviewStream::start(admin.clone(), options.stopping.clone()),
            gate: Arc::new(Gate::new(
                options.login,
                options.https || options.advertised_origin.is_some(),
                member.clone(),
            )),
            tails: TailLimit::default(),
            bulk: BulkChanges::default(),
            public: options.public.clone(),
            admin,
            member,
        })
    }
}

/// Extractor of the arguments that every audited operation of the control plane takes.
pub(crate) struct Acting(pub(crate) Admin, pub(crate) Actor);

impl FromRequestParts<Arc<ConsoleState>> for Acting {
    type Rejection = ApiError;

    async fn from_request_parts(
        request: &mut Parts,
        console: &Arc<ConsoleState>,
    ) -> Result<Self, ApiError> {
        let caller = request.extensions.get::<Caller>();
        let caller = caller.zip(request.extensions.get::<ConnectionInfo>());
        let (caller, peer) =
            caller.ok_or_else(|| ApiError::new(ErrorCode::Internal, "request has no caller"))?;
        Ok(Self(console.admin.clone(), caller.actor(peer)?))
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
