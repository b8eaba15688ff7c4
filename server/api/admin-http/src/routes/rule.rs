//! Entry of the route table: endpoint, access rule, handler and documentation.

use std::mem;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Query, Request};
use axum::http::{Method, Uri};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use kvorum_admin_api::{Endpoint, ErrorCode, Input, Route};
use kvorum_member::request_memory::RequestMemory;
use kvorum_member::{AdminError, Admission, ConnectionInfo, ConnectionProgress};
use serde::Serialize;
use utoipa::{IntoParams, ToSchema};

use crate::call::Call;
use crate::login::{ConsoleCaller, Gate};
use crate::routes::docs::{Described, RouteDocs};
use crate::routes::handler::{self, Handler, Reply};
use crate::state::ConsoleState;
use crate::web::json_body::{FORM_BYTES_MAX, read_body, read_json, within_timeout};
use crate::web::{charged_body, compression};

/// Clients that a route accepts. An administrator on the admin socket or the client port may use every route, except
/// those of the console's sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RouteAccess {
    /// Any client of the console. Only for the login routes.
    Public,
    /// Signed-in clients of the console, for their own session.
    Session,
    /// Like `SignedIn`, and also idle sessions. The response must have no key names, values or user names for them.
    #[serde(rename = "signed_in")]
    Dashboard,
    /// Signed-in clients, or any client if login is disabled.
    SignedIn,
    /// Signed-in users. The handler passes `ConsoleCaller::auth_info` to the store, which checks their permissions. Rejected
    /// if login is disabled, because there would be no user to audit.
    User,
    /// Signed-in users with the root role.
    Root,
    /// No client of the console.
    Administrator,
}

/// Users whom a route admits although its access rule does not. On the client port, they are the only ones besides
/// administrators.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExtraAccess {
    /// Any user on the client port, for `kvorum keys`. The store checks the user's permissions.
    KeyCommands,
    /// Observers, on every listener. The response must name no key for them.
    Observers,
    /// Declared users on the client port.
    DeclaredUsers,
}

/// What a handler reads or changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    /// Only what the members have in their own state and memory. It is served without a quorum, so that an outage can be
    /// diagnosed.
    OwnState,
    /// Anything else. A quorum must confirm the caller, whose revocation a member that is cut off would have missed.
    Beyond,
}

/// What a rule decides about one request.
#[derive(Clone, Copy)]
struct Terms {
    body_bytes_max: usize,
    /// True before a login.
    has_body_timeout: bool,
    is_read_only: bool,
    reach: Reach,
}

/// Parses a request, and responds to it.
type Serve =
    dyn Fn(Call, Uri, Terms) -> BoxFuture<'static, Result<Response, AdminError>> + Send + Sync;

/// Endpoint with its access rule and its handler.
pub(crate) struct RouteRule {
    pub(crate) route: Route,
    pub(crate) access: RouteAccess,
    pub(super) extra: Option<ExtraAccess>,
    pub(super) docs: fn(&Route) -> RouteDocs,
    body_bytes_max: fn(&ConsoleState) -> usize,
    /// True if the handler changes nothing but the audit log, so that it can be dropped and started again.
    is_read_only: bool,
    reach: Reach,
    serve: Box<Serve>,
}

/// Returns the rule of an endpoint whose request is a query.
pub(super) fn with_query<E, H, Context, Kind>(_: E, access: RouteAccess, handler: H) -> RouteRule
where
    E: Endpoint<Request: IntoParams, Response: Described<Kind>>,
    H: Handler<Context, E::Request, Output: Reply<E::Response>>,
{
    const { assert!(!matches!(E::ROUTE.input, Input::Post), "use with_body") };
    let serve = move |call: Call, uri, terms: Terms| {
        let query =
            Query::try_from_uri(&uri).map_err(|error| AdminError::invalid(error.body_text()));
        async move {
            confirm(
                &call.console.gate,
                &call.caller,
                &call.peer,
                E::ROUTE.input,
                terms.reach,
            )
            .await?;
            let output = handler.handle(call, query?.0).await?;
            handler::respond(output, terms.is_read_only).await
        }
        .boxed()
    };

    RouteRule {
        route: E::ROUTE,
        access,
        extra: None,
        docs: |route| E::Response::describe(route).query::<E::Request>(),
        body_bytes_max: |_| 0,
        is_read_only: E::ROUTE.input == Input::Get,
        reach: if E::ROUTE.input == Input::Get {
            Reach::OwnState
        } else {
            Reach::Beyond
        },
        serve: Box::new(serve),
    }
}

/// Returns the rule of an endpoint whose request is a JSON body.
pub(super) fn with_body<E, H, Context, Kind>(_: E, access: RouteAccess, handler: H) -> RouteRule
where
    E: Endpoint<Request: ToSchema, Response: Described<Kind>>,
    H: Handler<Context, E::Request, Output: Reply<E::Response>>,
{
    const { assert!(matches!(E::ROUTE.input, Input::Post), "use with_query") };
    let serve = move |mut call: Call, _, terms: Terms| {
        async move {
            let body = mem::take(&mut call.body);
            let reading = read_json(&call.headers, body, terms.body_bytes_max);
            let request = within_timeout(terms.has_body_timeout, reading).await?;
            confirm(
                &call.console.gate,
                &call.caller,
                &call.peer,
                E::ROUTE.input,
                terms.reach,
            )
            .await?;
            let output = handler.handle(call, request).await?;
            handler::respond(output, terms.is_read_only).await
        }
        .boxed()
    };

    RouteRule {
        route: E::ROUTE,
        access,
        extra: None,
        docs: |route| E::Response::describe(route).body::<E::Request>(),
        body_bytes_max: |_| FORM_BYTES_MAX,
        is_read_only: false,
        // Signing in needs no quorum.
        reach: if access == RouteAccess::Public {
            Reach::OwnState
        } else {
            Reach::Beyond
        },
        serve: Box::new(serve),
    }
}

/// Checks the caller again, now that the request has arrived, and against the cluster's latest state.
async fn confirm(
    gate: &Gate,
    caller: &ConsoleCaller,
    peer: &ConnectionInfo,
    input: Input,
    reach: Reach,
) -> Result<(), AdminError> {
    let confirmed = match reach {
        Reach::OwnState => gate.member.confirm_admission(input != Input::Get).await,
        Reach::Beyond => gate.member.confirm_admission_by_quorum().await,
    };
    confirmed.map_err(AdminError::from)?;

    let has_session = matches!(caller, ConsoleCaller::SignedIn(_) | ConsoleCaller::Idle(_));
    if has_session && !gate.should_continue(caller, peer) {
        return Err(AdminError::new(ErrorCode::SignInRequired, "sign in first"));
    }
    Ok(())
}

impl RouteRule {
    /// Also admits these users.
    pub(super) fn also(self, users: ExtraAccess) -> Self {
        Self {
            extra: Some(users),
            ..self
        }
    }

    /// Changes the size limit of the JSON body.
    pub(super) fn accepting(self, body_bytes_max: fn(&ConsoleState) -> usize) -> Self {
        Self {
            body_bytes_max,
            ..self
        }
    }

    /// Declares that the handler of a small JSON body changes nothing.
    pub(super) fn read_only(self) -> Self {
        Self {
            is_read_only: true,
            reach: Reach::OwnState,
            ..self
        }
    }

    /// Declares that the handler of a query returns data from outside the cluster.
    pub(super) fn reading_outside(self) -> Self {
        Self {
            reach: Reach::Beyond,
            ..self
        }
    }

    pub(crate) const fn method(&self) -> Method {
        match self.route.input {
            Input::Get => Method::GET,
            Input::Post | Input::Upload => Method::POST,
        }
    }

    /// Responds to a request that a guard has admitted. All that it allocates is charged to its user until the response
    /// has been sent.
    pub(super) async fn serve(
        &self,
        console: Arc<ConsoleState>,
        request: Request,
    ) -> Result<Response, AdminError> {
        let (mut head, body) = request.into_parts();
        let caller = head.extensions.remove().zip(head.extensions.remove());
        let (caller, peer): (ConsoleCaller, ConnectionInfo) =
            caller.ok_or_else(|| AdminError::new(ErrorCode::Internal, "request has no caller"))?;

        let should_compress =
            self.route.is_compressed && kvorum_net::accepts_encoding(&head.headers, "gzip");
        let admission = Admission::current().relying_on(peer.key.as_deref(), caller.root_user());

        let mut account = console
            .accounts
            .of(&console.member, &caller, head.extensions.remove());
        let connection: Option<Arc<ConnectionProgress>> = head.extensions.remove();
        if let Some(progress) = &connection {
            account.memory = account.memory.on_connection(progress);
        }
        let body = charged_body::track(body, &account.memory);

        // Uploads wait in the line of the bulk operations.
        let needs_slot = !caller.is_root()
            && self.route.input != Input::Upload
            && self.extra == Some(ExtraAccess::KeyCommands);
        let slot = if needs_slot {
            let slot = account.slots.acquire(connection).await;
            Some(slot.map_err(|error| AdminError::unavailable(error.to_string()))?)
        } else {
            None
        };

        let terms = Terms {
            body_bytes_max: (self.body_bytes_max)(&console),
            has_body_timeout: self.access == RouteAccess::Public,
            is_read_only: self.is_read_only,
            reach: self.reach,
        };
        let (headers, uri) = (&head.headers, &head.uri);
        let respond = |body| {
            let call = Call {
                console: Arc::clone(&console),
                caller: caller.clone(),
                peer: peer.clone(),
                headers: headers.clone(),
                body: charged_body::receive(body),
            };
            let serving = (self.serve)(call, uri.clone(), terms);
            async move {
                let response = serving.await?;
                if should_compress {
                    let compressed = compression::gzip(response).await;
                    compressed.map_err(|error| handler::after_handler(error, terms.is_read_only))
                } else {
                    Ok(response)
                }
            }
        };

        let serving = async {
            if !self.is_read_only {
                let memory = RequestMemory::new(&account.memory);
                let response = memory.scope(memory.measure(|| respond(body))).await;
                return Ok((response, memory));
            }

            let text = match self.route.input {
                Input::Post => {
                    let reading = read_body(headers, body, terms.body_bytes_max);
                    within_timeout(terms.has_body_timeout, reading).await?
                }
                Input::Get | Input::Upload => Vec::new(),
            };
            let attempt = || respond(Body::from(text.clone()));
            Ok::<_, AdminError>(RequestMemory::repeat(&account.memory, attempt).await?)
        };
        let (response, memory) = admission.scope(serving).await?;
        Ok(charged_body::send(
            response?,
            (memory, account.memory),
            slot,
        ))
    }
}
