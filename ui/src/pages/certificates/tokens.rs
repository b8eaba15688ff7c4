//! Unused tokens, and the token with which an administrator obtains a certificate.

use kvorum_admin_api::{
    CreateJoinTokenRequest, JoinTokenRole, JoinTokenSummary, TokenState, endpoints,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::components::tables::data_tables::{Cell, DataTable, TableRow};
use kvorum_ui_logic::pages::certificates::issued::format_expiry;
use kvorum_ui_logic::text::bytes::shell_word;
use leptos::prelude::*;

use super::confirm::CaAction;
use crate::api;
use crate::components::CommandLine;
use crate::components::result_view;
use crate::time_zone::offset_ms;

pub(super) async fn fetch_for_users() -> Result<Vec<DataTable>, ApiError> {
    fetch("Pending certificates", true).await
}

pub(crate) async fn fetch_for_members() -> Result<Vec<DataTable>, ApiError> {
    fetch("Unused join tokens", false).await
}

/// Returns a table of the tokens that can still be used, if there are any.
async fn fetch(title: &str, is_for_users: bool) -> Result<Vec<DataTable>, ApiError> {
    let ca = api::get(endpoints::GetCa)
        .await?
        .cluster_ca
        .unwrap_or_default();
    let active = ca.tokens.iter().filter(|token| {
        token.state == TokenState::Active && token.role.is_user_role() == is_for_users
    });
    let table = DataTable {
        title: title.to_owned(),
        columns: &["Token", "Type", "Name", "Expires", "Issued by"],
        rows: active.map(row).collect(),
        ..DataTable::default()
    };
    Ok(Vec::from_iter((!table.rows.is_empty()).then_some(table)))
}

fn row(token: &JoinTokenSummary) -> TableRow {
    let role = match token.role {
        JoinTokenRole::Voter => "voter",
        JoinTokenRole::Learner => "learner",
        JoinTokenRole::Arbiter => "arbiter",
        JoinTokenRole::Client => "application",
        JoinTokenRole::Rejoin => "rejoin",
        JoinTokenRole::Admin => "administrator",
    };
    let unix_ms = token.expires_unix_s.saturating_mul(1000);
    let left_ms = unix_ms.unsigned_abs().saturating_sub(api::now_ms());

    TableRow {
        id: format!("token {}", token.id),
        cells: vec![
            Cell::Code(token.id.clone()),
            Cell::text(role),
            Cell::text(if token.name.is_empty() {
                "any"
            } else {
                &token.name
            }),
            Cell::text(format_expiry(unix_ms, left_ms, offset_ms)).sorted_by(unix_ms as f64),
            Cell::text(token.created_by.clone()),
        ],
        actions: vec![("Revoke", CaAction::RevokeToken(token.id.clone()).into())],
    }
}

pub(super) fn admin_form() -> Form {
    let name = FormField::text("name", "Username")
        .hint("An administrator has full access to the cluster.");
    Form::new(
        "New administrator certificate",
        "Create",
        vec![name],
        create,
    )
    .command(|values| {
        let name = shell_word(values.get("name").trim().as_bytes());
        format!("kvorum admin add {name} --remote")
    })
}

async fn create(values: FormValues) -> Result<FormOutcome, ApiError> {
    let request = CreateJoinTokenRequest {
        role: JoinTokenRole::Admin,
        name: values.get("name").trim().to_owned(),
        ..CreateJoinTokenRequest::default()
    };
    let created = api::call(endpoints::CreateJoinToken, &request).await?;

    let name = shell_word(request.name.as_bytes());
    let command = format!("{} {}", request.role.join_command(&name), created.token.0);
    let text = "Run this on the administrator's host within 10 minutes. It writes the key and the certificate to a \
                new directory, and works only once.";
    let result = move || view! { <p>{text}</p><CommandLine text=command.clone()/> }.into_any();
    Ok(FormOutcome::view(
        "Obtain the certificate",
        result_view(result),
    ))
}
