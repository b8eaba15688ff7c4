//! Routes for the state of the backups, the connection test, and taking and downloading snapshots.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt as _;
use futures_util::future::join_all;
use kvorum_admin::audit::{AuditRecord, run_to_completion};
use kvorum_admin::queries;
use kvorum_admin::queries::QueriedMember;
use kvorum_admin::queries::backups::TestStep;
use kvorum_admin_api::backups::{
    BackupOverview, BackupSetting, BackupTestRequest, BackupTestResult, NewRecoveryKey,
};
use kvorum_admin_api::health::CheckName;
use kvorum_admin_api::queries::BackupFileQuery;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_admin_api::{Empty, ErrorCode, Secret};
use kvorum_backup::BackupFile;
use kvorum_member::AdminError;
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_proto::AuditOperation;
use kvorum_settings::{self as catalog, SettingTopic, cluster_settings};

use super::source::{BackupSource, not_running};
use crate::call::{Call, record};
use crate::state::ConsoleState;

/// Body size limit of a connection test, which may include a CA bundle.
pub(crate) const TEST_BYTES_MAX: usize = 64 * 1024;

/// Returns the settings and the state of the backups.
pub(crate) async fn overview(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<BackupOverview, AdminError> {
    let view = console.member.settings().view_with_secrets().await;
    let definitions =
        cluster_settings().filter(|definition| definition.topic == SettingTopic::Backups);
    let settings = definitions.filter_map(|definition| {
        let value = view.get_or_default(definition.name)?;
        Some(BackupSetting {
            name: definition.name.to_owned(),
            value: if definition.is_secret {
                String::new()
            } else {
                value
            },
            is_locked: view.is_local(definition.name),
        })
    });

    let host = console.admin.process.backup_service.host();
    let roots = host.allowed_paths.roots.iter();
    let mut overview = BackupOverview {
        settings: settings.collect(),
        allowed_paths: roots.map(|root| root.display().to_string()).collect(),
        is_s3_from_host: host.defines_s3(&view),
        recovery_public_key: console
            .admin
            .process
            .backup_service
            .recovery_public_key(&view),
        members: candidates(&console).map(|member| member.name).collect(),
        is_immutable: is_immutable(&console),
        ..BackupOverview::default()
    };

    if let Some((source, state)) = BackupSource::find(&console).await {
        overview.member = source.name;
        overview.state = Some(state);
    }
    Ok(overview)
}

/// Returns `true` if an administrator has declared that the target denies deletions.
fn is_immutable(console: &ConsoleState) -> bool {
    let view = console.member.settings().view();
    let dismissed = view.list(catalog::DISMISSED_ADVICE);
    dismissed
        .iter()
        .any(|name| name == CheckName::BackupPruning.as_str())
}

/// Generates a recovery key for a browser. It has no effect until its `backup-key` is set, which is audited.
pub(crate) async fn recovery_key(_: Call, _: Empty) -> Result<NewRecoveryKey, AdminError> {
    let key = RecoveryKey::generate();
    Ok(NewRecoveryKey {
        recovery_key: Secret(key.to_text().to_string()),
        backup_key: Secret(key.backup_key().to_text().to_string()),
    })
}

/// Returns the members that can take backups. One that has never started has no name yet.
fn candidates(console: &ConsoleState) -> impl Iterator<Item = QueriedMember> {
    let members = console.admin.queries.members().into_iter();
    members.filter(|member| !member.name.is_empty() && !console.member.is_arbiter(member.id))
}

/// Tests a target on all members that would take backups. Audited, because members connect to a server of the user's
/// choice.
pub(crate) async fn test(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    request: BackupTestRequest,
) -> Result<Vec<BackupTestResult>, AdminError> {
    let results = run_to_completion(async move {
        let (detail, results) = run_test(&console, &request.changes).await?;

        let failure = results.iter().find_map(|result| result.error.as_ref());
        let outcome = failure.map_or(Ok(()), Err);
        let operation = AuditOperation::BackupTargetTested;
        let attempt = AuditRecord { operation, detail };
        record(&console.gate, &caller, &peer, attempt, &outcome).await?;
        Ok(results)
    });
    results.await
}

/// Returns a description of the target, and the results.
async fn run_test(
    console: &ConsoleState,
    changes: &SettingChanges,
) -> Result<(String, Vec<BackupTestResult>), AdminError> {
    let settings = console.member.settings();
    let update = settings.prepare(changes).await?;
    let view = settings.preview(&update).await;

    let target = view
        .get(catalog::BACKUP_TARGET)
        .ok_or_else(|| AdminError::unprocessable("no backup target is set"))?;
    let checked = console
        .admin
        .process
        .backup_service
        .validate(&console.member, &view);
    checked.map_err(|error| AdminError::unprocessable(error.to_string()))?;

    let test = ConnectionTest {
        console,
        update: (!update.is_empty()).then(|| update.encode()),
        id: getrandom::u64()
            .map_err(|error| AdminError::new(ErrorCode::Internal, error.to_string()))?,
    };
    let chosen = view.get(catalog::BACKUP_MEMBER);
    let members = candidates(console)
        .filter(|member| chosen.as_ref().is_none_or(|name| *name == member.name));

    let description = match view.get(catalog::BACKUP_S3_ENDPOINT) {
        Some(endpoint) => format!("{target} at {endpoint}"),
        None => target,
    };

    let peers = console.member.peers();
    let is_down = |member: &QueriedMember| {
        peers
            .iter()
            .any(|peer| peer.id == member.id && !peer.is_connected)
    };
    let (unreachable, members): (Vec<_>, Vec<_>) = members.partition(is_down);
    let mut results = test.run(members).await;

    results.extend(unreachable.into_iter().map(|member| BackupTestResult {
        member: member.name,
        error: Some("not tested, because the member is unreachable".to_owned()),
        is_unreachable: true,
        is_deletion_error: false,
    }));
    Ok((description, results))
}

/// Outcome of a test step on one member: whether it would take backups, or an error message.
type StepResult = Result<bool, String>;

fn first_errors(earlier: Vec<StepResult>, later: Vec<StepResult>) -> Vec<StepResult> {
    let both = earlier.into_iter().zip(later);
    both.map(|(earlier, later)| earlier.and(later)).collect()
}

struct ConnectionTest<'a> {
    console: &'a ConsoleState,
    update: Option<String>,
    id: u64,
}

impl ConnectionTest<'_> {
    /// Lets each member write a probe, find the probe of the first one, and delete its own.
    async fn run(&self, members: Vec<QueriedMember>) -> Vec<BackupTestResult> {
        let mut results = self.step_all(&members, TestStep::Write).await;

        let first = members
            .iter()
            .zip(&results)
            .find(|(_, result)| **result == Ok(true));
        if let Some((first, _)) = first {
            let step = TestStep::Find(first.id.0, first.name.clone());
            let found = self.step_all(&members, step).await;
            results = first_errors(results, found);
        }

        // Also after a failure, which may have occurred after the probe was written.
        let deleted = self.step_all(&members, TestStep::Delete).await;
        let must_delete = !is_immutable(self.console);

        let mut reported = Vec::new();
        for ((member, result), deleted) in members.into_iter().zip(results).zip(deleted) {
            let deletion_error = deleted.err().filter(|_| must_delete && result.is_ok());
            if result != Ok(false) {
                reported.push(BackupTestResult {
                    member: member.name,
                    is_unreachable: false,
                    is_deletion_error: deletion_error.is_some(),
                    error: result.err().or(deletion_error),
                });
            }
        }
        reported
    }

    async fn step_all(&self, members: &[QueriedMember], step: TestStep) -> Vec<StepResult> {
        let query = queries::backups::Test {
            update: self.update.clone(),
            test: self.id,
            step,
        };

        let mut queries = Vec::new();
        for member in members {
            queries.push(
                self.console
                    .admin
                    .queries
                    .query_one(member.id, query.clone()),
            );
        }
        join_all(queries).await
    }
}

/// Requests a snapshot from the member that takes the backups. It is saved in the background.
pub(crate) async fn snapshot(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    _: Empty,
) -> Result<(), AdminError> {
    let (admin, actor) = (console.admin.clone(), caller.actor(&peer)?);
    let describe = |target: Option<&String>| target.cloned().unwrap_or_default();
    let request = async move |_, _| request_snapshot(&console).await;
    admin
        .audited_with(actor, AuditOperation::BackupRequested, describe, request)
        .await
        .map(drop)
}

/// Returns the target of the requested snapshot.
async fn request_snapshot(console: &Arc<ConsoleState>) -> Result<String, AdminError> {
    let (source, state) = BackupSource::find(console).await.ok_or_else(not_running)?;
    let reason = match source.request(queries::backups::Snapshot).await {
        Ok(true) => return Ok(state.report.target),
        Ok(false) => state.report.last_error,
        Err(reason) => Some(reason),
    };

    let reason = reason.unwrap_or_else(|| "the backup member has changed; try again".to_owned());
    Err(AdminError::unavailable(reason))
}

/// Sends a snapshot as it is stored, encrypted. Audited, because it contains all data.
pub(crate) async fn download(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: BackupFileQuery,
) -> Result<Response, AdminError> {
    let name = query.name;
    let Some(file @ BackupFile::Snapshot(_)) = BackupFile::parse(&name) else {
        return Err(AdminError::new(ErrorCode::NotFound, "no such snapshot"));
    };

    let (source, _) = BackupSource::readable(&console).await?;
    let opened = source.clone().open(file).await;
    let attempt = AuditRecord {
        operation: AuditOperation::BackupDownloaded,
        detail: name.clone(),
    };
    record(&console.gate, &caller, &peer, attempt, &opened).await?;

    let opened = opened?;
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        // A shorter body aborts the connection, so a browser cannot mistake a truncated file for a complete one.
        (header::CONTENT_LENGTH, opened.bytes.to_string()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];

    let stopped = console.feed.stopped();
    let parts = source.parts(opened).map(move |part| {
        if !console.gate.should_continue(&caller, &peer) {
            return Err(AdminError::session_ended());
        }
        part.map_err(|error| AdminError::unavailable(error.message))
    });
    Ok((headers, Body::from_stream(parts.take_until(stopped))).into_response())
}
