//! Routes that preview and apply a rollback, an import, a copy or a rename.

use std::io;

use axum::http::header;
use futures_util::TryStreamExt as _;
use kvorum_admin::audit::run_to_completion;
use kvorum_admin_api::BulkChange;
use kvorum_admin_api::plan::{ApplyPlanRequest, KeyPlan, PlanRequest};
use kvorum_admin_api::queries::ImportQuery;
use kvorum_keys::plan::{self, Upload};
use kvorum_member::AdminError;

use crate::backups::access::with_backups;
use crate::call::{Call, requester};
use crate::web::query::Validate as _;

pub(crate) async fn preview(call: Call, request: PlanRequest) -> Result<KeyPlan, AdminError> {
    let store = with_backups(&call.console.store, &call.console, &call.caller, &call.peer);
    let requester = requester(&call.console.gate, call.caller, call.peer)?;
    let plan = plan::preview(&store, &requester, &request).await?;
    Ok(KeyPlan {
        cluster_name: call.console.admin.overview().identity.cluster_name,
        ..plan
    })
}

pub(crate) async fn apply(
    call: Call,
    request: ApplyPlanRequest,
) -> Result<Option<BulkChange>, AdminError> {
    let store = with_backups(&call.console.store, &call.console, &call.caller, &call.peer);
    let requester = requester(&call.console.gate, call.caller, call.peer)?;
    let change = plan::apply(&store, requester, request).await?;
    Ok(Some(change))
}

pub(crate) async fn import(
    call: Call,
    query: ImportQuery,
) -> Result<Option<BulkChange>, AdminError> {
    let request = query.validate()?;
    let requester = requester(&call.console.gate, call.caller, call.peer)?;

    let size = call
        .headers
        .get(header::CONTENT_LENGTH)
        .and_then(|size| size.to_str().ok()?.parse().ok());
    let upload = Upload::new(call.body.into_data_stream().map_err(io::Error::other), size);

    run_to_completion(async move {
        let mut change = plan::import(&call.console.store, requester, request, upload).await?;
        if let Some(plan) = &mut change.plan {
            plan.cluster_name = call.console.admin.overview().identity.cluster_name;
        }
        Ok(Some(change))
    })
    .await
}
