//! Routes that list, create, change and delete applications and reissue their credentials. Every attempted change is recorded in
//! the audit log, without the credentials.

use std::cmp::Reverse;

use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use kvorum_admin::audit::AuditRecord;
use kvorum_admin::queries::MemberQuery;
use kvorum_admin::text::quote;
use kvorum_admin_api::applications::{
    ApplicationCredentials, ApplicationsResponse, CERTIFICATE_TTL_MAX_S, CreateApplicationRequest,
    DeleteApplicationRequest, Denial, GrantAccessRequest, KeyScope, ReissueCredentialsRequest,
    SetupProgress, UpdateAccessRequest,
};
use kvorum_admin_api::{Empty, ErrorCode, MemberReport};
use kvorum_member::ConnectionInfo;
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::CertificateKind;
use kvorum_settings::{BACKUP_TARGET, NOTIFICATION_CHANNELS};

use super::accounts::{self, Accounts, describe_access, permissions};
use super::credentials::{generate_password, issue_certificate};
use super::declared;
use super::endpoints::Endpoints;
use super::snippets::Connection;
use crate::audit_record::{record, run_to_completion};
use crate::error::ApiError;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::json_body::JsonBody;
use crate::web::response::json_response;

/// Smallest number of voters that tolerates a failure.
const FAULT_TOLERANT_VOTERS: usize = 3;

/// Extractors shared by all routes that change an application.
type RequestContext = (
    ConsoleStateExt,
    Extension<ConnectionInfo>,
    Extension<Caller>,
);

pub(crate) async fn list(State(console): ConsoleStateExt) -> Response {
    let member = &console.member;
    let mut applications = accounts::list(&member.auth().store(), &member.ca().state());
    let mut denials = denials(&console).await;
    for application in &mut applications {
        let own = denials.extract_if(.., |denial| denial.user == application.name);
        application.denials = own.collect();
        application.declared_in = declared::source(&console.admin, &application.name);
    }

    json_response(&ApplicationsResponse {
        applications,
        uses_certificates: Endpoints::of(member, console.admin.process.host.client_tls)
            .accept_certificates(),
        auth_warning: accounts::auth_warning(&console.admin),
        other_denials: denials,
    })
}

/// Returns the recent denials of all members that respond, newest first.
async fn denials(console: &ConsoleState) -> Vec<Denial> {
    let reports = console
        .admin
        .queries
        .query_all::<Vec<Denial>>(MemberQuery::Denials)
        .await;
    let mut all: Vec<Denial> = reports
        .iter()
        .filter_map(MemberReport::report)
        .flatten()
        .cloned()
        .collect();
    all.sort_by_key(|denial| Reverse(denial.last_unix_ms));

    let mut merged: Vec<Denial> = Vec::new();
    for denial in all {
        match merged.iter_mut().find(|newer| newer.is_like(&denial)) {
            Some(newer) => newer.count += denial.count,
            None => merged.push(denial),
        }
    }
    merged
}

/// Returns which steps of setting up the cluster are done.
pub(crate) async fn setup_progress(State(console): ConsoleStateExt) -> Response {
    let member = &console.member;
    let ca_state = member.ca().state();
    let mut keys = ca_state.client_keys.values();
    let has_certificate =
        keys.any(|key| key.kind() == CertificateKind::Client && !ca_state.is_key_revoked(key));
    let voters = member
        .members()
        .into_iter()
        .filter(|member| !member.is_learner);
    let channels = member.settings().get(NOTIFICATION_CHANNELS);
    let channels =
        channels.and_then(|text| serde_json::from_str::<Vec<serde_json::Value>>(&text).ok());

    json_response(&SetupProgress {
        has_application: has_certificate
            || !accounts::list(&member.auth().store(), &ca_state).is_empty(),
        is_fault_tolerant: voters.count() >= FAULT_TOLERANT_VOTERS,
        has_backups: member.settings().get(BACKUP_TARGET).is_some(),
        has_notifications: channels.is_some_and(|channels| !channels.is_empty()),
    })
}

pub(crate) async fn create(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    JsonBody(request): JsonBody<CreateApplicationRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let created = create_application(&console, &caller, &request).await;
        let attempt = creation_record(&request.name, &request.keys, request.read_only);
        record(&console.gate, &caller, &peer, attempt, &created).await?;
        let mut credentials = created?;

        // The credentials are returned even if this fails, because they cannot be retrieved later.
        if request.enable_auth {
            let enabled = enable_auth(&console, &caller, &peer).await;
            let failure = enabled
                .err()
                .map(|error| format!("Failed to turn on authentication: {error}."));
            credentials.warnings.extend(failure);
        }

        Ok(respond(&console, credentials))
    })
    .await
}

/// Creates an application without credentials. Succeeds if it exists with the same access, so that each of its hosts
/// can request a certificate with the same command.
pub(crate) async fn grant(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    JsonBody(request): JsonBody<GrantAccessRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let is_new = grant_access(&console, &caller, &request).await;
        if !matches!(is_new, Ok(false)) {
            let attempt = creation_record(&request.name, &request.keys, request.read_only);
            record(&console.gate, &caller, &peer, attempt, &is_new).await?;
        }
        is_new?;

        if request.enable_auth {
            enable_auth(&console, &caller, &peer).await?;
        }
        Ok(json_response(&Empty {}))
    })
    .await
}

async fn enable_auth(
    console: &ConsoleState,
    caller: &Caller,
    peer: &ConnectionInfo,
) -> Result<(), ApiError> {
    if console.member.auth().is_enabled() {
        return Ok(());
    }

    let enabled = accounts(console, caller).enable_auth().await;
    let attempt = AuditRecord {
        operation: AuditOperation::AuthenticationEnabled,
        detail: String::new(),
    };
    record(&console.gate, caller, peer, attempt, &enabled).await?;
    enabled
}

fn creation_record(name: &str, keys: &KeyScope, is_read_only: bool) -> AuditRecord {
    AuditRecord {
        operation: AuditOperation::ApplicationCreated,
        detail: format!(
            "{}, {}",
            quote(name.as_bytes()),
            describe_access(keys, is_read_only)
        ),
    }
}

/// Changes the keys that an application may access. Its credentials stay the same.
pub(crate) async fn update_access(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    JsonBody(request): JsonBody<UpdateAccessRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let UpdateAccessRequest {
            name,
            keys,
            read_only,
        } = request;
        let mut is_read_only = read_only.unwrap_or_default();
        let updated = async {
            check_not_declared(&console, &name, "change")?;
            catch_up(&console).await?;

            let accounts = accounts(&console, &caller);
            is_read_only = read_only.unwrap_or(accounts.find(&name)?.is_read_only());
            accounts
                .set_permissions(&name, &permissions(&keys, is_read_only)?)
                .await
        };
        let updated = updated.await;

        let attempt = AuditRecord {
            operation: AuditOperation::ApplicationAccessChanged,
            ..creation_record(&name, &keys, is_read_only)
        };
        record(&console.gate, &caller, &peer, attempt, &updated).await?;
        updated.map(|()| json_response(&Empty {}))
    })
    .await
}

/// Rejects a change that the configuration file would undo.
fn check_not_declared(console: &ConsoleState, name: &str, verb: &str) -> Result<(), ApiError> {
    let Some(source) = declared::source(&console.admin, name) else {
        return Ok(());
    };

    let text = format!(
        "{name} is declared in {source}: first {verb} it there on all hosts, and reload the service"
    );
    Err(ApiError::new(ErrorCode::Conflict, text))
}

pub(crate) async fn reissue(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    JsonBody(request): JsonBody<ReissueCredentialsRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let issued = reissue_credentials(&console, &caller, &request).await;
        let attempt = AuditRecord {
            operation: AuditOperation::ApplicationCredentialsReissued,
            detail: quote(request.name.as_bytes()),
        };
        record(&console.gate, &caller, &peer, attempt, &issued).await?;
        Ok(respond(&console, issued?))
    })
    .await
}

pub(crate) async fn delete(
    (State(console), Extension(peer), Extension(caller)): RequestContext,
    JsonBody(DeleteApplicationRequest { name }): JsonBody<DeleteApplicationRequest>,
) -> Result<Response, ApiError> {
    run_to_completion(async move {
        let deleted = async {
            check_not_declared(&console, &name, "remove")?;
            catch_up(&console).await?;
            accounts(&console, &caller)
                .delete(&name, caller.user().unwrap_or_default())
                .await
        };
        let deleted = deleted.await;
        let attempt = AuditRecord {
            operation: AuditOperation::ApplicationDeleted,
            detail: quote(name.as_bytes()),
        };
        record(&console.gate, &caller, &peer, attempt, &deleted).await?;
        deleted.map(|()| json_response(&Empty {}))
    })
    .await
}

fn respond(console: &ConsoleState, mut credentials: ApplicationCredentials) -> Response {
    credentials
        .warnings
        .extend(accounts::auth_warning(&console.admin));
    json_response(&credentials)
}

fn accounts<'a>(console: &'a ConsoleState, caller: &Caller) -> Accounts<'a> {
    Accounts {
        member: &console.member,
        caller: caller.auth_info(),
    }
}

/// Waits until this member has applied all committed changes, so that nothing is started without a quorum or decided
/// on stale users and certificates.
async fn catch_up(console: &ConsoleState) -> Result<(), ApiError> {
    let status = console.member.auth().status().await;
    status.map(drop).map_err(|error| {
        let text = format!("{error}: nothing was changed; try again when the cluster has a leader");
        ApiError::new(ErrorCode::Unavailable, text)
    })
}

async fn endpoints(console: &ConsoleState) -> Result<Endpoints, ApiError> {
    if console.member.is_self_arbiter() == Some(true) {
        let text = "an arbiter serves no clients: run this on another member";
        return Err(ApiError::new(ErrorCode::Conflict, text));
    }

    catch_up(console).await?;
    let endpoints = Endpoints::of(&console.member, console.admin.process.host.client_tls);
    if endpoints.urls.is_empty() {
        let text =
            "no voter advertises a client URL: try again in a moment, or set advertise-client-urls";
        return Err(ApiError::new(ErrorCode::Conflict, text));
    }

    Ok(endpoints)
}

/// Returns the lifetime to request from the CA, where 0 selects the default.
fn lifetime_s(requested: Option<i64>) -> Result<i64, ApiError> {
    match requested {
        None => Ok(0),
        Some(ttl_s @ 1..=CERTIFICATE_TTL_MAX_S) => Ok(ttl_s),
        _ => Err(ApiError::unprocessable(
            "the certificate lifetime is out of range: use 1s to 3650d",
        )),
    }
}

/// Returns `false` if the application already has the access.
async fn grant_access(
    console: &ConsoleState,
    caller: &Caller,
    request: &GrantAccessRequest,
) -> Result<bool, ApiError> {
    let name = request.name.as_str();
    accounts::check_name(name)?;
    let permissions = permissions(&request.keys, request.read_only)?;

    catch_up(console).await?;
    let accounts = accounts(console, caller);
    if accounts.exists_with(name, &permissions) {
        return Ok(false);
    }

    accounts.check_no_user(name)?;
    if !request.include_existing_credentials {
        accounts.check_no_credentials(name)?;
    }

    accounts
        .create(name, permissions, None, async { Ok(true) })
        .await
}

async fn create_application(
    console: &ConsoleState,
    caller: &Caller,
    request: &CreateApplicationRequest,
) -> Result<ApplicationCredentials, ApiError> {
    let name = request.name.as_str();
    accounts::check_name(name)?;
    let permissions = permissions(&request.keys, request.read_only)?;
    let ttl_s = lifetime_s(request.ttl_s)?;

    let member = &console.member;
    let endpoints = endpoints(console).await?;
    let accounts = accounts(console, caller);
    accounts.check_no_user(name)?;
    accounts.check_no_credentials(name)?;

    let has_password = !endpoints.accept_certificates();
    let issued = if has_password {
        let (issued, hash) = generate_password(member, name).await?;
        accounts
            .create(name, permissions, Some(hash), async { Ok(issued) })
            .await?
    } else {
        let by = caller.user().unwrap_or_default().to_owned();
        let certificate = issue_certificate(member, name, ttl_s, &by);
        accounts
            .create(name, permissions, None, certificate)
            .await?
    };

    let connection = Connection {
        name,
        keys: &request.keys,
        is_read_only: request.read_only,
        has_password,
        endpoints: &endpoints,
    };
    issued.bundle(member, &connection)
}

async fn reissue_credentials(
    console: &ConsoleState,
    caller: &Caller,
    request: &ReissueCredentialsRequest,
) -> Result<ApplicationCredentials, ApiError> {
    let name = request.name.as_str();
    let ttl_s = lifetime_s(request.ttl_s)?;
    let member = &console.member;
    let endpoints = endpoints(console).await?;
    let accounts = accounts(console, caller);
    let application = accounts.find(name)?;

    let is_usable =
        application.has_user && (application.has_password || endpoints.accept_certificates());
    if !is_usable || application.permissions.is_empty() {
        let text = format!(
            "application {name} has no usable user or permission: remove it and add it again"
        );
        return Err(ApiError::new(ErrorCode::Conflict, text));
    }

    let issued = if application.has_password {
        let (issued, hash) = generate_password(member, name).await?;
        accounts.set_password(name, hash).await?;
        issued
    } else {
        issue_certificate(member, name, ttl_s, caller.user().unwrap_or_default()).await?
    };

    let connection = Connection {
        name,
        keys: &KeyScope::of(&application.permissions),
        is_read_only: application.is_read_only(),
        has_password: application.has_password,
        endpoints: &endpoints,
    };
    issued.bundle(member, &connection)
}
