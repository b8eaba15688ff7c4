//! Listeners and the threads that serve them, their start and shutdown.
//!
//! Each I/O thread runs a current-thread runtime with its own [`MemberHandle`]. The first thread also accepts
//! connections and distributes them round-robin. The console's connections are served in the same way, but on
//! the thread of the caller, so that its requests cannot delay clients.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use axum::Router;
use futures_util::future::LocalBoxFuture;
use kvorum_member::MemberHandle;
use kvorum_net::stream_socket;
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::access::cert_connections::CertConnections;
use crate::context::{IoContext, SharedState};
use crate::limits::client::{ClientLimits, LimiterClasses};
use crate::listener::acceptor::{AcceptedConnection, ConnectionDispatcher, RETRY_INTERVAL, accept};
use crate::listener::connection::{ConnectionContext, Service, serve, serve_local};
use crate::listener::rejection_log::RejectionLog;
use crate::log_limit::LogLimit;
use crate::metrics::ServerMetrics;
use crate::options::{Listener, ListenerConfig, ListenerScope, ServerOptions};
use crate::shutdown::ShutdownSignal;

/// Additional time for connections to end after the drain timeout.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// Running client listener.
#[derive(Debug)]
pub struct ClientServer {
    stop: watch::Sender<bool>,
    threads: Vec<thread::JoinHandle<()>>,
}

impl ClientServer {
    /// Serves `listeners` with one thread per handle.
    ///
    /// Its metrics are added to the registry of the member, which can be done only once.
    ///
    /// # Errors
    ///
    /// Returns an error if `handles` is empty or a thread or runtime cannot be created.
    pub fn start(
        mut listeners: Vec<Listener>,
        handles: Vec<MemberHandle>,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let Some(first) = handles.first() else {
            let text = "the client listener needs at least one I/O thread";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
        };

        let limits = client_limits(&options);
        let (stop_sender, stop) = ShutdownSignal::new();
        let shared = SharedState {
            metrics: Arc::new(ServerMetrics::new(
                first.registry(),
                options.extensive_metrics,
            )),
            options: Arc::new(options),
            limiters: Arc::new(LimiterClasses::new(limits, first.memory())),
            stop,
        };

        let (senders, receivers): (Vec<_>, Vec<_>) =
            handles.iter().map(|_| mpsc::unbounded_channel()).unzip();
        let dispatcher = ConnectionDispatcher::new(senders, shared.options.connections_max)
            .sized_for(first.memory().capacity_bytes());
        let mut server = Self {
            stop: stop_sender,
            threads: Vec::new(),
        };

        for (number, (handle, accepted)) in handles.into_iter().zip(receivers).enumerate() {
            let thread = IoThread {
                handle,
                accepted,
                // The first thread accepts.
                listeners: std::mem::take(&mut listeners),
                dispatcher: dispatcher.clone(),
                shared: shared.clone(),
            };
            server.threads.push(thread.spawn(number)?);
        }

        Ok(server)
    }

    /// Stops accepting connections, sends GOAWAY to clients and finishes running calls within the drain timeout.
    /// Returns immediately; [`ClientServer::join`] waits.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Waits until all threads have ended. Call [`ClientServer::stop`] first.
    pub fn join(self) {
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("I/O thread panicked");
            }
        }
    }
}

/// Returns the limits of one client.
fn client_limits(options: &ServerOptions) -> ClientLimits {
    ClientLimits {
        calls: options.client_requests_max,
        open_streams: options.client_streams_max,
        through_gateway: usize::try_from(options.max_concurrent_streams).unwrap_or(usize::MAX),
    }
}

/// Parameters of one I/O thread.
struct IoThread {
    handle: MemberHandle,
    accepted: mpsc::UnboundedReceiver<AcceptedConnection>,
    listeners: Vec<Listener>,
    dispatcher: ConnectionDispatcher,
    shared: SharedState,
}

impl IoThread {
    fn spawn(self, number: usize) -> io::Result<thread::JoinHandle<()>> {
        let (report, ready) = std::sync::mpsc::channel();
        let thread = thread::Builder::new()
            .name(format!("kvorum-io-{number}"))
            .spawn(move || match build_runtime() {
                Ok(runtime) => {
                    let _ = report.send(Ok(()));
                    runtime.block_on(self.run());
                }
                Err(error) => drop(report.send(Err(error))),
            })?;
        ready
            .recv()
            .unwrap_or_else(|_| Err(io::Error::other("failed to start I/O thread")))?;
        Ok(thread)
    }

    /// Serves connections until the listener stops, and then completes the work of this thread.
    async fn run(self) {
        let delivery = tokio::task::spawn_local(self.handle.run());
        let api = Rc::new(IoContext::new(self.handle, self.shared));
        let context = ConnectionContext {
            options: Arc::clone(&api.options),
            cert_connections: Rc::clone(&api.cert_connections),
            service: Service::Api(Rc::clone(&api)),
            rejection_log: RejectionLog::default(),
            stall_log: LogLimit::default(),
        };

        let listeners = self.listeners;
        let stop = api.stop.clone();
        serve_connections(context, self.accepted, listeners, self.dispatcher, stop).await;
        if timeout(STOP_GRACE, api.detached_tasks.join_all())
            .await
            .is_err()
        {
            tracing::warn!(
                "timed out waiting for canceled calls; their lock keys may remain until the leases expire"
            );
        }

        delivery.abort();
        // Returns an error because of the abort.
        let _ = delivery.await;
    }
}

/// Serves the HTTP/1 requests of one listener by `router`, until `stop` becomes true and the connections have ended.
/// Each request has a [`kvorum_member::ConnectionInfo`] in its extensions, and a [`kvorum_net::ConnectionSlot`], with
/// which the router protects the connections of authenticated clients from eviction.
///
/// Runs on the current thread, whose runtime must be a [`LocalRuntime`].
pub fn serve_router(
    listener: Listener,
    router: Router,
    handle: MemberHandle,
    options: ServerOptions,
    stop: watch::Receiver<bool>,
) -> LocalBoxFuture<'static, ()> {
    let (sender, accepted) = mpsc::unbounded_channel();
    let dispatcher =
        ConnectionDispatcher::new(vec![sender], options.connections_max).without_address_limit();
    let context = ConnectionContext {
        cert_connections: Rc::new(CertConnections::new(&handle, &options)),
        options: Arc::new(options),
        service: Service::Router(router),
        rejection_log: RejectionLog::default(),
        stall_log: LogLimit::default(),
    };

    let listeners = vec![listener];
    let stop = ShutdownSignal(stop);
    // A future is compiled in the crate that polls it. Without the box, the caller would get a second copy of the server.
    Box::pin(serve_connections(
        context, accepted, listeners, dispatcher, stop,
    ))
}

/// Serves accepted connections until the listener stops, then until they have ended or the timeout has passed.
/// Accepts connections from `listeners` for `dispatcher`.
async fn serve_connections(
    context: ConnectionContext,
    mut accepted: mpsc::UnboundedReceiver<AcceptedConnection>,
    listeners: Vec<Listener>,
    dispatcher: ConnectionDispatcher,
    mut stop: ShutdownSignal,
) {
    let context = Rc::new(context);
    let revocation_checks = Rc::clone(&context.cert_connections).run();
    let revocation_task = tokio::task::spawn_local(revocation_checks);
    let mut connections = JoinSet::new();

    // The thread that has the listeners accepts on the Unix socket, too.
    let local = context
        .options
        .local_socket
        .as_ref()
        .filter(|_| !listeners.is_empty())
        .and_then(|socket| {
            let registered = socket.try_clone().and_then(UnixListener::from_std);
            registered
                .inspect_err(|error| tracing::warn!(%error, "failed to serve the Unix socket"))
                .ok()
        });

    let mut acceptors = start_acceptors(listeners, &dispatcher, &stop);
    loop {
        tokio::select! {
            biased;
            () = stop.wait() => break,
            Some(_) = connections.join_next() => {}
            socket = accept_local(local.as_ref()) => {
                connections.spawn_local(serve_local(Rc::clone(&context), socket, stop.clone()));
            }
            Some(accepted) = accepted.recv() => match TcpStream::from_std(accepted.socket) {
                Ok(socket) => {
                    // Boxed, or the task would have room for it twice.
                    let serving = Box::pin(serve(Rc::clone(&context), socket, accepted.config, accepted.slot, stop.clone()));
                    connections.spawn_local(async move {
                        serving.await;
                        drop(accepted.permit);
                    });
                }
                Err(error) => tracing::warn!(%error, "failed to register connection"),
            },
        }
    }

    while acceptors.join_next().await.is_some() {}
    let ended = async { while connections.join_next().await.is_some() {} };
    let deadline = context.options.drain_timeout + STOP_GRACE;
    if timeout(deadline, ended).await.is_err() {
        tracing::warn!(
            open = connections.len(),
            "drain timed out; closing remaining connections"
        );
    }

    connections.shutdown().await;
    revocation_task.abort();
}

/// Waits for the next connection on the Unix socket; forever if there is none.
async fn accept_local(listener: Option<&UnixListener>) -> UnixStream {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        match listener.accept().await {
            Ok((socket, _)) => return socket,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    }
}

fn start_acceptors(
    listeners: Vec<Listener>,
    dispatcher: &ConnectionDispatcher,
    stop: &ShutdownSignal,
) -> JoinSet<()> {
    let mut acceptors = JoinSet::new();
    let probes = dispatcher.for_probes();
    for listener in listeners {
        let dispatcher = match listener.scope {
            ListenerScope::Metrics => probes.clone(),
            _ => dispatcher.clone(),
        };
        let config = Arc::new(ListenerConfig {
            tls: listener.tls,
            allow_plaintext: listener.allow_plaintext,
            scope: listener.scope,
            is_loopback: is_loopback(&listener.socket),
        });
        let accepting = accept(listener.socket, config, dispatcher, stop.clone());
        acceptors.spawn_local(async {
            if let Err(error) = accepting.await {
                tracing::error!(%error, "listener failed");
            }
        });
    }

    acceptors
}

/// Returns `true` if the socket is bound to a loopback address. A socket whose address is unknown counts as public.
fn is_loopback(socket: &std::net::TcpListener) -> bool {
    let address = socket.local_addr();
    address.is_ok_and(|address| address.ip().to_canonical().is_loopback())
        || stream_socket::is_unix(socket)
}

fn build_runtime() -> io::Result<LocalRuntime> {
    Builder::new_current_thread()
        .enable_all()
        .build_local(LocalOptions::default())
}
