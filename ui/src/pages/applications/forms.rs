//! Dialogs of the Applications page.

use kvorum_admin_api::applications::{
    Application, ApplicationsResponse, CreateApplicationRequest, DeleteApplicationRequest,
    KeyScope, Prefixes, ReissueCredentialsRequest, UpdateAccessRequest, describe_keys,
};
use kvorum_admin_api::{GrantedAccess, KeyPermission, UserChange, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::pages::users::prefixes::parse_prefixes;
use kvorum_ui_logic::text::bytes::shell_word;
use leptos::prelude::*;

use super::credentials;
use crate::api;
use crate::components::CodeBlock;
use crate::components::result_view;

/// Certificate lifetimes in days. The first is the default.
const LIFETIMES: [(&str, &str); 4] = [
    ("", "10 years, renewable"),
    ("1095", "3 years"),
    ("365", "1 year"),
    ("90", "90 days"),
];

fn lifetime_field() -> FormField {
    FormField::select("days", "Certificate lifetime", &LIFETIMES)
        .hint("A shorter certificate cannot be renewed, so its access ends. You can revoke it at any time.")
}

fn ttl_s(values: &FormValues) -> Option<i64> {
    let days: i64 = values.get("days").parse().ok()?;
    Some(days * 24 * 3600)
}

fn ttl_flag(values: &FormValues) -> String {
    match values.get("days") {
        "" => String::new(),
        days => format!(" --ttl {days}d"),
    }
}

/// Returns the fields for the keys and the type of access, with these initial values. The option "keep" is offered only
/// if it is the initial one.
fn access_fields(keys: &KeyScope, access: &str) -> [FormField; 3] {
    let prefixes = keys.prefixes();
    let mut types = vec![("write", "Read and write"), ("read", "Read only")];
    types.extend((access == "keep").then_some(("keep", "Keep for each prefix")));

    [
        FormField::select(
            "keys",
            "Keys",
            &[("prefix", "By prefix"), ("all", "All keys")],
        )
        .value(if prefixes.is_some() { "prefix" } else { "all" }),
        FormField::multiline("prefix", "Key prefix")
            .placeholder("/billing/")
            .value(&prefixes.unwrap_or_default().join("\n"))
            .hint("One per line. End each prefix with a slash, because /app also matches /apple.")
            .shown_if("keys", &["prefix"]),
        FormField::select("access", "Access", &types).value(access),
    ]
}

fn scope(values: &FormValues) -> Result<KeyScope, ApiError> {
    if values.get("keys") == "all" {
        return Ok(KeyScope::All);
    }
    parse_prefixes(values.get("prefix"))
}

fn word(text: &str, placeholder: &str) -> String {
    shell_word(if text.is_empty() { placeholder } else { text }.as_bytes())
}

fn scope_flags(values: &FormValues) -> String {
    let Ok(keys) = scope(values) else {
        return "--prefix PREFIX".to_owned();
    };
    let Some(prefixes) = keys.prefixes() else {
        return "--all-keys".to_owned();
    };

    let flags = prefixes
        .iter()
        .map(|prefix| format!("--prefix {}", shell_word(prefix.as_bytes())));
    flags.collect::<Vec<_>>().join(" ")
}

/// Returns the permissions that the form's fields can show, and the others.
fn split_permissions(all: &[KeyPermission]) -> (Vec<KeyPermission>, Vec<KeyPermission>) {
    let has_all_keys = KeyScope::of(all) == KeyScope::All;
    let is_line = |prefix: &str| {
        prefix.trim() == prefix && !prefix.ends_with('*') && !prefix.contains(char::is_control)
    };

    all.iter().cloned().partition(|permission| {
        match KeyScope::of(std::slice::from_ref(permission)).prefixes() {
            None => true,
            Some([prefix]) => !has_all_keys && is_line(prefix),
            Some(_) => false,
        }
    })
}

fn list_keys<'a>(permissions: impl Iterator<Item = &'a KeyPermission>) -> String {
    let keys = permissions.map(|permission| describe_keys(&permission.keys));
    keys.collect::<Vec<_>>().join(", ")
}

pub(super) fn change_access(application: &Application) -> Form {
    let (shown, others) = split_permissions(&application.permissions);
    let own = || application.permissions.iter();
    let access = if application.is_read_only() {
        "read"
    } else if own().all(|permission| permission.access == GrantedAccess::ReadWrite) {
        "write"
    } else {
        "keep"
    };

    let mut fields = Vec::from(access_fields(&KeyScope::of(&shown), access));
    if access == "keep" {
        let writable =
            list_keys(own().filter(|permission| permission.access != GrantedAccess::Read));
        let note = format!(
            "It may write only {writable}. A new prefix is read-only, unless all are write-only."
        );
        fields.push(FormField::note(&note).shown_if("access", &["keep"]));
    }
    if !others.is_empty() {
        let note = format!(
            "A change also removes its permission for {}.",
            list_keys(others.iter())
        );
        fields.push(FormField::note(&note));
    }

    let name = application.name.clone();
    let command = format!("kvorum app update {name}");
    Form::edit(&format!("Change access of {name}"), fields, move |values| {
        let access = values.get("access");
        let request = scope(&values).map(|keys| UpdateAccessRequest {
            name: name.clone(),
            keys,
            read_only: (access != "keep").then_some(access == "read"),
        });
        async move { api::call(endpoints::UpdateApplicationAccess, &request?).await.map(|_| FormOutcome::Close) }
    })
    .text("Replaces the permissions of its role. The application keeps its credentials, and needs no restart.")
    .command(move |values| {
        let access = match values.get("access") {
            "read" => " --read-only",
            "write" => " --read-write",
            _ => "",
        };
        format!("{command} {}{access}", scope_flags(values))
    })
}

/// Shows the line to change for an application that the configuration file declares at `source`.
pub(super) fn show_declaration(application: &Application, source: &str) -> Confirmation {
    let line = match KeyScope::of(&application.permissions).prefixes() {
        Some(prefixes) => format!(
            "prefix = {}",
            serde_json::to_string(prefixes).unwrap_or_default()
        ),
        None => "all-keys = true".to_owned(),
    };
    let text = format!("[applications.{}]\n{line}", application.name);
    let help = format!(
        "This application is declared in {source}. Change this line in the file on every host:"
    );

    let view = move || view! { <p>{help.clone()}</p><CodeBlock text=text.clone() subject="configuration"/> };
    Confirmation::notice(
        format!("Change access of {}", application.name),
        result_view(view),
    )
}

pub(super) fn create(state: &ApplicationsResponse) -> Form {
    let mut fields = vec![FormField::text("name", "Name").placeholder("billing")];
    fields.extend(access_fields(
        &KeyScope::Prefix(Prefixes::Many(Vec::new())),
        "write",
    ));
    fields.extend(credential_fields(state));

    Form::new("New application", "Create", fields, |values| async move {
        let created = api::call(endpoints::CreateApplication, &request(&values)?).await?;
        Ok(credentials::outcome(created))
    })
    .text("Creates a user, a role and credentials.")
    .command(create_command)
}

/// Returns the choice between a certificate and a password, with what each needs.
fn credential_fields(state: &ApplicationsResponse) -> Vec<FormField> {
    let types = [("certificate", "Certificate"), ("password", "Password")];
    let (types, hint) = if state.uses_certificates {
        let hint = "Choose a password only if the program cannot present a certificate.";
        (&types[..], hint)
    } else {
        let hint =
            "The client port does not use the cluster CA, so it accepts none of its certificates.";
        (&types[1..], hint)
    };
    let mut fields = vec![
        FormField::select("type", "Credentials", types).hint(hint),
        lifetime_field().shown_if("type", &["certificate"]),
    ];

    let for_password = |field: FormField| field.shown_if("type", &["password"]);
    let requirements = state.password_requirements.iter();
    fields.extend(requirements.map(|text| for_password(FormField::note(text))));
    fields.extend(state.auth_warning.iter().map(|text| FormField::note(text)));
    fields
}

fn request(values: &FormValues) -> Result<CreateApplicationRequest, ApiError> {
    Ok(CreateApplicationRequest {
        name: values.get("name").trim().to_owned(),
        keys: scope(values)?,
        read_only: values.get("access") == "read",
        password: values.get("type") == "password",
        ttl_s: ttl_s(values),
    })
}

fn create_command(values: &FormValues) -> String {
    let flag_if = |is_set: bool, flag: &'static str| if is_set { flag } else { "" };
    format!(
        "kvorum app add {} {}{}{}{}",
        word(values.get("name").trim(), "NAME"),
        scope_flags(values),
        flag_if(values.get("access") == "read", " --read-only"),
        flag_if(values.get("type") == "password", " --password"),
        ttl_flag(values),
    )
}

pub(super) const fn reissue_label(application: &Application) -> &'static str {
    if application.has_password {
        "New password"
    } else {
        "New certificate"
    }
}

pub(super) fn reissue(application: &Application) -> Form {
    let (fields, text) = if application.has_password {
        (
            Vec::new(),
            "Generates a new password. The old one stops working immediately.",
        )
    } else {
        let text = "Generates a new key and certificate. The old certificate stays valid until it expires or you revoke it.";
        (vec![lifetime_field()], text)
    };

    let name = application.name.clone();
    let command = if application.has_password {
        format!("kvorum app renew {name}")
    } else {
        format!("kvorum app add {name}")
    };
    Form::new(
        &format!("{} for {name}", reissue_label(application)),
        "Generate",
        fields,
        move |values| {
            let request = ReissueCredentialsRequest {
                name: name.clone(),
                ttl_s: ttl_s(&values),
            };
            async move {
                Ok(credentials::outcome(
                    api::call(endpoints::ReissueCredentials, &request).await?,
                ))
            }
        },
    )
    .text(text)
    .command(move |values| format!("{command}{}", ttl_flag(values)))
}

pub(crate) fn delete(name: &str) -> Confirmation {
    let name = name.to_owned();
    Confirmation::new(
        format!("Delete application {name}?"),
        "Its certificates are revoked, and its user and role are deleted. Its keys are kept."
            .to_owned(),
        "Delete",
        format!("kvorum app remove {name}"),
        move || {
            api::change(
                endpoints::DeleteApplication,
                DeleteApplicationRequest { name: name.clone() },
            )
        },
    )
}

pub(super) fn enable_auth(warning: String) -> Confirmation {
    Confirmation::new(
        "Turn on authentication?".to_owned(),
        warning,
        "Turn on",
        "kvorum ctl auth enable".to_owned(),
        || {
            api::change(
                endpoints::ChangeUsers,
                UserChange::SetAuthentication { enabled: true },
            )
        },
    )
}
