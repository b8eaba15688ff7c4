//! State shared by the connections of one I/O thread.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::HeaderMap;
use kvorum_core::Error;
use kvorum_member::{MemberHandle, StandingMemory};
use kvorum_telemetry::clients::TrafficRecorder;
use tonic::Code;

use crate::access::cert_connections::CertConnections;
use crate::access::client_identity::ClientIdentity;
use crate::connection::info::ConnectionInfo;
use crate::error::Status;
use crate::grpc::metadata::Metadata;
use crate::limits::client::LimiterClasses;
use crate::limits::limit_error::ClientLimitError;
use crate::log_limit::LogLimit;
use crate::metrics::{ByteMetrics, ClientVersions, ServerMetrics};
use crate::options::ListenerScope;
use crate::options::ServerOptions;
use crate::route::{Route, Routes, Rpc, Unary};
use crate::services::detached_tasks::DetachedTasks;
use crate::services::dispatch::Services;
use crate::shutdown::ShutdownSignal;

/// Time after startup during which a call waits for the first leader instead of being rejected.
const STARTUP_GRACE: Duration = Duration::from_secs(5);

/// State shared by all I/O threads.
#[derive(Clone)]
pub(crate) struct SharedState {
    pub(crate) options: Arc<ServerOptions>,
    pub(crate) metrics: Arc<ServerMetrics>,
    pub(crate) limiters: Arc<LimiterClasses>,
    /// For calls that must end when the listener stops.
    pub(crate) stop: ShutdownSignal,
}

/// State of one I/O thread, shared by its connections.
pub(crate) struct IoContext {
    pub(crate) handle: MemberHandle,
    pub(crate) options: Arc<ServerOptions>,
    pub(crate) metrics: Arc<ServerMetrics>,
    pub(crate) limiters: Arc<LimiterClasses>,
    pub(crate) stop: ShutdownSignal,
    pub(crate) routes: Routes,
    pub(crate) services: Services,
    pub(crate) bytes: Rc<ByteMetrics>,
    pub(crate) traffic: TrafficRecorder,
    pub(crate) detached_tasks: DetachedTasks,
    pub(crate) cert_connections: Rc<CertConnections>,
    pub(crate) slow_request_log: LogLimit,
    versions: ClientVersions,
    /// Start time of the listener.
    started_at: Instant,
    /// Cached `MemberHandle::is_ready`, which never reverts to `false`.
    is_ready: Cell<bool>,
}

impl IoContext {
    pub(crate) fn new(handle: MemberHandle, shared: SharedState) -> Self {
        let SharedState {
            options,
            metrics,
            limiters,
            stop,
        } = shared;
        let detached_tasks = DetachedTasks::new(stop.clone());
        let history = handle.telemetry().history().new_request_counters();

        Self {
            routes: Routes::new(&metrics, &history),
            services: Services::new(&handle, &detached_tasks, options.admin_api.clone()),
            bytes: Rc::new(ByteMetrics::new(&metrics, history)),
            traffic: handle.telemetry().traffic().new_recorder(),
            cert_connections: Rc::new(CertConnections::new(&handle, &options)),
            slow_request_log: LogLimit::default(),
            versions: ClientVersions::new(&metrics),
            started_at: Instant::now(),
            is_ready: Cell::new(false),
            handle,
            options,
            metrics,
            limiters,
            stop,
            detached_tasks,
        }
    }

    /// Checks that this member can serve the call. Until it has caught up with a leader, it serves only administrative
    /// calls, and reads on the Unix socket.
    pub(crate) async fn check_ready(&self, route: &Route, is_local: bool) -> Result<(), Status> {
        if self.handle.is_withdrawn() {
            check_withdrawn(route, is_local)?;
        }
        if self.is_ready.get() {
            return Ok(());
        }

        let is_served_early = || {
            route.is_administration()
                && self.handle.is_capable()
                && (is_local || self.handle.has_joined_state())
        };
        if is_served_early() && !self.handle.is_ready() {
            return Ok(());
        }

        let deadline = self.started_at + STARTUP_GRACE;
        // Boxed, so that this rare path does not enlarge the future of every call.
        let waited = Box::pin(tokio::time::timeout_at(
            deadline.into(),
            self.handle.ready(),
        ))
        .await;
        self.is_ready.set(self.handle.is_ready());

        let error = match route.rpc {
            _ if waited.is_ok() || is_served_early() => return Ok(()),
            _ if route.is_administration() => Error::NotCapable,
            Rpc::Unary(Unary::Range) if is_local => return Ok(()),
            Rpc::Stream(_) | Rpc::Unary(Unary::Range) => Error::NoLeader,
            Rpc::Unary(_) => Error::NotExecuted,
        };
        Err(error.into())
    }

    /// Resolves when a connection must close, so that its client moves to a member whose disk has space.
    pub(crate) async fn turned_away(&self, scope: ListenerScope, identity: &ClientIdentity) {
        if scope == ListenerScope::Metrics || identity.is_local() {
            return std::future::pending().await;
        }

        // A connection that was opened during a withdrawal is for administration, and may stay.
        self.handle.wait_withdrawn(false).await;
        self.handle.wait_withdrawn(true).await;
    }

    /// Runs the checks common to all calls, in etcd's order: metadata, then leader. Counts the call by client version.
    pub(crate) fn check_call<'a>(
        &self,
        headers: &'a HeaderMap,
        stream: bool,
    ) -> Result<Metadata<'a>, Status> {
        let metadata = Metadata::read(headers)?;
        self.versions.count(metadata.client_api_version, stream);
        if metadata.require_leader && !self.has_leader() {
            return Err(Error::NoLeader.into());
        }
        Ok(metadata)
    }

    /// Charges the client for a connection, a stream or a blocking call, until the guard is dropped.
    pub(crate) async fn hold_memory(
        &self,
        info: &ConnectionInfo,
        bytes: usize,
    ) -> Result<StandingMemory, Status> {
        let origin = info.origin(&HeaderMap::new());
        let held = self
            .handle
            .hold_memory(&info.limiter.memory, &origin, bytes);
        held.await.map_err(|_| ClientLimitError::Memory.into())
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.handle.leader() != 0
    }
}

/// Rejects the calls of applications on a member that has withdrawn, with codes that etcd's client retries.
fn check_withdrawn(route: &Route, is_local: bool) -> Result<(), Status> {
    let code = match route.rpc {
        _ if route.is_health_service() => Code::Unavailable,
        _ if route.is_administration() => return Ok(()),
        Rpc::Unary(Unary::Range) if is_local => return Ok(()),
        Rpc::Stream(_) | Rpc::Unary(Unary::Range) => Code::Unavailable,
        // The only code after which it repeats a write.
        Rpc::Unary(_) => Code::DeadlineExceeded,
    };
    let message = "kvorum: this member's disk is full; use another endpoint";
    Err(Status::new(code, message))
}
