//! Changes cluster settings after all reachable members have checked them.

use std::sync::Arc;

use kvorum_admin_api::settings::{self as catalog, SettingChanges};
use kvorum_admin_api::{ErrorCode, MemberResponse};
use kvorum_member::console_changes::ConsoleRequestError;
use kvorum_member::settings::{ChangeAuthor, PreparedUpdate, SettingsError};
use kvorum_member::{ConnectionInfo, Error};
use kvorum_proto::AuditOperation;

use crate::audit_record::{AuditRecord, record, run_to_completion};
use crate::error::ApiError;
use crate::login::Caller;
use crate::members::queries::MemberQuery;
use crate::state::ConsoleState;
use crate::store::error::StoreError;

/// Validates changes on all reachable members, then applies them atomically. Requires the root role. The change or its
/// rejection is recorded in the audit log, without secrets.
///
/// # Errors
/// Returns an error if a value is invalid, a member cannot apply it, or the cluster is unavailable.
pub(crate) async fn update(
    console: &Arc<ConsoleState>,
    caller: &Caller,
    peer: &ConnectionInfo,
    changes: SettingChanges,
) -> Result<(), ApiError> {
    let Some(user) = caller.user().filter(|_| caller.is_root()) else {
        return Err(root_required());
    };
    let author = ChangeAuthor {
        auth_info: caller.auth_info(),
        name: user.to_owned(),
        source: peer.rate_limit_key(),
    };

    let (console, caller, peer) = (Arc::clone(console), caller.clone(), peer.clone());
    run_to_completion(async move {
        // The checks must see the latest settings. Without a quorum, this also fails before any of them runs.
        console.member.read_barrier().await.map_err(|error| {
            let message = format!("failed to reach a quorum ({error}); nothing was changed, check that most members are online");
            ApiError::new(ErrorCode::Unavailable, message)
        })?;

        // The state machine audits a successful change.
        let result = attempt(&console, &author, &changes).await;
        if result.is_err() {
            let names = changes.0.keys().filter_map(|name| catalog::find(name));
            let names: Vec<_> = names.map(|definition| definition.name).collect();
            let attempt = AuditRecord {
                operation: AuditOperation::SettingChanged,
                detail: names.join(", "),
            };
            record(&console.gate, &caller, &peer, attempt, &result).await?;
        }

        result
    })
    .await
}

async fn attempt(
    console: &ConsoleState,
    author: &ChangeAuthor,
    changes: &SettingChanges,
) -> Result<(), ApiError> {
    if changes.0.is_empty() {
        return Ok(());
    }

    let settings = console.member.settings();
    let update = settings.prepare(changes)?;
    check_on_members(console, &update).await?;
    Ok(settings.commit(author, update).await?)
}

/// Asks this member and all connected ones whether they can apply an update.
async fn check_on_members(console: &ConsoleState, update: &PreparedUpdate) -> Result<(), ApiError> {
    let own = console.member.identity().member_id;
    let peers = console.member.peers();
    let query = MemberQuery::CheckConfig {
        update: update.encode(),
    };
    let reports = console.members.query_each::<Option<String>>(|id| {
        let is_reachable = id == own || peers.iter().any(|peer| peer.id == id && peer.is_connected);
        is_reachable.then(|| query.clone())
    });

    for report in reports.await {
        let member = report.member_name;
        match report.response {
            MemberResponse::Report(None) => {}
            MemberResponse::Report(Some(reason)) => {
                return Err(ApiError::unprocessable(format!(
                    "member {member} cannot apply the change: {reason}"
                )));
            }
            MemberResponse::Missing(reason) => {
                let message = format!(
                    "failed to check the change on member {member}: {reason}; nothing was changed, try again"
                );
                return Err(ApiError::new(ErrorCode::Unavailable, message));
            }
        }
    }

    Ok(())
}

fn root_required() -> ApiError {
    ApiError::new(
        ErrorCode::Forbidden,
        "changing cluster settings requires the root role",
    )
}

impl From<SettingsError> for ApiError {
    fn from(error: SettingsError) -> Self {
        let code = match error {
            SettingsError::Unknown(_)
            | SettingsError::Invalid { .. }
            | SettingsError::CheckFailed(_) => ErrorCode::Unprocessable,
            SettingsError::NoSealKey(_) | SettingsError::RecordChanged => ErrorCode::Conflict,
            SettingsError::RecordTooLarge => ErrorCode::TooLarge,
            SettingsError::Request(ConsoleRequestError::Cluster(Error::PermissionDenied)) => {
                return root_required();
            }
            SettingsError::Request(ConsoleRequestError::Cluster(error)) => {
                return StoreError::from(error).into();
            }
            SettingsError::Request(_) => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}
