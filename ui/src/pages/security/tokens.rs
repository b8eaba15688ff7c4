//! Join tokens.

use kvorum_admin_api::{CreateJoinTokenRequest, JoinTokenRole, JoinTokenSummary, TokenState};
use leptos::prelude::*;

use super::certificates::{NO_CLUSTER_CA, format_expiry};
use super::confirm::CaAction;
use crate::api::{self, ApiError};
use crate::components::{
    Cell, CommandLine, DataTable, Form, FormField, FormOutcome, FormValues, TableRow, TablesFuture,
};
use crate::text::bytes::shell_word;

/// Token types offered in the form, with their names on the command line and their labels.
const TYPES: [(JoinTokenRole, &str, &str); 5] = [
    (JoinTokenRole::Voter, "member", "Voter"),
    (JoinTokenRole::Learner, "learner", "Learner"),
    (JoinTokenRole::Arbiter, "arbiter", "Arbiter"),
    (JoinTokenRole::Client, "client", "Client"),
    (JoinTokenRole::Admin, "admin", "Administrator"),
];

/// Fetches the tokens that can still be used.
pub(super) fn fetch(_: String) -> TablesFuture {
    Box::pin(async {
        let ca = api::ca_status().await?.cluster_ca;
        let empty = if ca.is_some() {
            "No active tokens."
        } else {
            NO_CLUSTER_CA
        };
        let tokens = ca.iter().flat_map(|ca| &ca.tokens);
        let active = tokens.filter(|token| token.state == TokenState::Active);

        Ok(vec![DataTable {
            title: "Join tokens".to_owned(),
            notes: vec!["a token lets one member or client obtain its certificate".to_owned()],
            columns: &["Token", "Type", "Name", "Expires", "Issued by"],
            rows: active.map(row).collect(),
            empty: empty.to_owned(),
        }])
    })
}

fn row(token: &JoinTokenSummary) -> TableRow {
    let role = match token.role {
        JoinTokenRole::Voter => "voter",
        JoinTokenRole::Learner => "learner",
        JoinTokenRole::Arbiter => "arbiter",
        JoinTokenRole::Client => "client",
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
            Cell::text(format_expiry(unix_ms, left_ms)),
            Cell::text(token.created_by.clone()),
        ],
        actions: vec![("Revoke", CaAction::RevokeToken(token.id.clone()).into())],
    }
}

pub(super) fn create_form() -> Form {
    let fields = vec![
        FormField::select("type", "Token type", &TYPES.map(|(_, name, label)| (name, label))),
        FormField::text("name", "Member name")
            .hint("Leave empty to allow any name.")
            .optional()
            .shown_if("type", &["member", "learner", "arbiter"]),
        FormField::text("name", "Username")
            .hint("The client acts as this user. Create it on the Users page, or it has no access to keys.")
            .shown_if("type", &["client"]),
        FormField::text("name", "Username")
            .hint("Administrators can create tokens, revoke certificates and rotate the root CA.")
            .shown_if("type", &["admin"]),
    ];

    Form::new("Create token", "Create", fields, create)
        .text("A token can be used once. It expires after 30 minutes, or after 10 minutes for an administrator.")
        .command(|values| {
            let command = format!("kvorum token create --role {}", values.get("type"));
            match values.get("name").trim() {
                "" => command,
                name => format!("{command} --name {}", shell_word(name.as_bytes())),
            }
        })
}

async fn create(values: FormValues) -> Result<FormOutcome, ApiError> {
    let selected = TYPES
        .iter()
        .find(|(_, name, _)| *name == values.get("type"));
    let role = selected.map_or(JoinTokenRole::Voter, |(role, ..)| *role);
    let request = CreateJoinTokenRequest {
        role,
        name: values.get("name").trim().to_owned(),
        ..CreateJoinTokenRequest::default()
    };
    let created = api::create_token(&request).await?;

    let command = format!("{} {}", role.join_command(), created.token.0);
    let text = if role.is_user_role() {
        "Run this on the user's host; it writes the key and certificate to the current directory. The token is \
         single-use and will not be shown again."
    } else {
        "Run this on the joining host. The token is single-use and will not be shown again."
    };
    let result = move || view! { <p>{text}</p><CommandLine text=command.clone()/> }.into_any();
    Ok(FormOutcome::view("Token created", result))
}
