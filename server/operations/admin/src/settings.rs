//! Lists the cluster settings, and changes them after all reachable members have checked them.

use kvorum_admin_api::MemberResponse;
use kvorum_admin_api::settings::{ClusterConfig, SettingChanges};
use kvorum_member::AdminError;
use kvorum_member::settings::{ChangeAuthor, PreparedUpdate};
use kvorum_proto::AuditOperation;
use kvorum_settings as catalog;

use crate::audit::{Actor, AuditRecord, run_to_completion};
use crate::context::Admin;
use crate::queries;

/// Returns the cluster settings and each member's deviations from them.
pub async fn list(admin: &Admin) -> ClusterConfig {
    let members = admin.queries.query_all(queries::Config).await;
    let settings = admin.member.settings();

    // A default may depend on how the member was started, for example in etcd mode.
    let effective = admin.process.settings.borrow().clone();
    let view = settings.view();
    let mut list = settings.list();
    for report in effective.iter() {
        let setting = list.iter_mut().find(|setting| setting.name == report.name);
        if let Some(setting) =
            setting.filter(|setting| !setting.is_set && !view.is_local(&setting.name))
        {
            setting.default.clone_from(&report.value);
        }
    }

    ClusterConfig {
        settings: list,
        members,
        can_store_secrets: settings.can_store_secrets(),
    }
}

/// Validates changes on all reachable members, then applies them atomically. The change or its
/// rejection is recorded in the audit log, without secrets.
///
/// # Errors
/// Returns an error if a value is invalid, a member cannot apply it, or the cluster is unavailable.
pub async fn update(
    admin: &Admin,
    actor: &Actor,
    changes: SettingChanges,
) -> Result<(), AdminError> {
    let author = ChangeAuthor {
        auth_info: actor.auth_info.clone(),
        name: actor.name.clone(),
        source: actor.source.clone(),
    };

    let (admin, actor) = (admin.clone(), actor.clone());
    run_to_completion(async move {
        // The checks must see the latest settings. Without a quorum, this also fails before any of them runs.
        admin.member.read_barrier().await.map_err(|error| {
            let message = format!("failed to reach a quorum ({error}); nothing was changed, check that most members are online");
            AdminError::unavailable(message)
        })?;

        // The state machine audits a successful change.
        let result = attempt(&admin, &author, &changes).await;
        if result.is_err() {
            let names: Vec<_> = changes.0.keys().filter_map(|name| catalog::cluster_setting(name)).map(|definition| definition.name).collect();
            let attempt = AuditRecord {
                operation: AuditOperation::SettingChanged,
                detail: names.join(", "),
            };
            actor.record(&admin.member, attempt, &result).await;
        }

        result
    })
    .await
}

async fn attempt(
    admin: &Admin,
    author: &ChangeAuthor,
    changes: &SettingChanges,
) -> Result<(), AdminError> {
    if changes.0.is_empty() {
        return Ok(());
    }

    let settings = admin.member.settings();
    let update = settings.prepare(changes).await?;
    check_on_members(admin, &update).await?;
    Ok(settings.commit(author, update).await?)
}

/// Asks this member and all connected ones whether they can apply an update.
async fn check_on_members(admin: &Admin, update: &PreparedUpdate) -> Result<(), AdminError> {
    let own = admin.member.identity().member_id;
    let peers = admin.member.peers();
    let query = queries::CheckConfig {
        update: update.encode(),
    };
    let reports = admin.queries.query_each(|id| {
        let is_reachable = id == own || peers.iter().any(|peer| peer.id == id && peer.is_connected);
        is_reachable.then(|| query.clone())
    });

    for report in reports.await {
        let member = report.member_name;
        match report.response {
            MemberResponse::Report(None) => {}
            MemberResponse::Report(Some(reason)) => {
                return Err(AdminError::unprocessable(format!(
                    "member {member} cannot apply the change: {reason}"
                )));
            }
            MemberResponse::Missing(reason) => {
                let message = format!(
                    "failed to check the change on member {member}: {reason}; nothing was changed, try again"
                );
                return Err(AdminError::unavailable(message));
            }
        }
    }

    Ok(())
}
