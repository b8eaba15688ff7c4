//! Dialogs of the Applications page.

use kvorum_admin_api::UserChange;
use kvorum_admin_api::applications::{
    Application, ApplicationsResponse, CreateApplicationRequest, KeyScope,
    ReissueCredentialsRequest,
};

use super::credentials;
use crate::api;
use crate::components::{Confirmation, Form, FormField, FormValues};
use crate::text::bytes::shell_word;

/// Certificate lifetimes in days. The first is the default.
const LIFETIMES: [(&str, &str); 4] = [
    ("", "10 years"),
    ("1095", "3 years"),
    ("365", "1 year"),
    ("90", "90 days"),
];

fn lifetime_field() -> FormField {
    FormField::select("days", "Certificate lifetime", &LIFETIMES)
        .hint("Access ends after this time, unless the certificate is renewed. You can revoke it at any time.")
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

pub(super) fn create(state: &ApplicationsResponse) -> Form {
    let mut fields = vec![
        FormField::text("name", "Name").placeholder("billing"),
        FormField::select(
            "keys",
            "Keys",
            &[("prefix", "One prefix"), ("all", "All keys")],
        ),
        FormField::text("prefix", "Key prefix")
            .placeholder("/billing/")
            .hint("End it with a slash: /app would also match /apple.")
            .shown_if("keys", &["prefix"]),
        FormField::select(
            "access",
            "Access",
            &[("write", "Read and write"), ("read", "Read only")],
        ),
    ];
    if state.uses_certificates {
        fields.push(lifetime_field());
    }
    if let Some(warning) = &state.auth_warning {
        fields.push(FormField::note(warning));
        fields.push(FormField::checkbox("auth", "Turn on authentication", false));
    }

    let text = if state.uses_certificates {
        "Creates a user, a role and a client certificate."
    } else {
        "Creates a user, a role and a password, because this cluster does not identify clients by certificates of its \
         own CA."
    };
    Form::new("New application", "Create", fields, |values| async move {
        let created = api::create_application(&request(&values)).await?;
        Ok(credentials::outcome(created))
    })
    .text(text)
    .command(create_command)
}

fn request(values: &FormValues) -> CreateApplicationRequest {
    CreateApplicationRequest {
        name: values.get("name").trim().to_owned(),
        keys: match values.get("keys") {
            "all" => KeyScope::All,
            _ => KeyScope::Prefix(values.get("prefix").trim().to_owned()),
        },
        read_only: values.get("access") == "read",
        ttl_s: ttl_s(values),
        enable_auth: values.is_checked("auth"),
    }
}

fn create_command(values: &FormValues) -> String {
    let request = request(values);
    let word = |text: &str, placeholder: &str| {
        shell_word(if text.is_empty() { placeholder } else { text }.as_bytes())
    };
    let keys = match &request.keys {
        KeyScope::Prefix(prefix) => format!("--prefix {}", word(prefix, "PREFIX")),
        KeyScope::All => "--all-keys".to_owned(),
    };
    format!(
        "kvorum app add {} {keys}{}{}{}",
        word(&request.name, "NAME"),
        if request.read_only {
            " --read-only"
        } else {
            ""
        },
        ttl_flag(values),
        if request.enable_auth {
            " --enable-auth"
        } else {
            ""
        },
    )
}

pub(super) fn reissue(application: &Application) -> Form {
    let (fields, text) = if application.has_password {
        (
            Vec::new(),
            "Generates a new password. The old one stops working immediately.",
        )
    } else {
        let text = "Generates a new key and certificate. The old certificate stays valid until it expires or you revoke \
                    it on the Certificates page.";
        (vec![lifetime_field()], text)
    };

    let name = application.name.clone();
    let command = if application.has_password {
        format!("kvorum app renew {name}")
    } else {
        format!("kvorum app add {name}")
    };
    Form::new(
        &format!("Reissue credentials of {name}"),
        "Reissue",
        fields,
        move |values| {
            let request = ReissueCredentialsRequest {
                name: name.clone(),
                ttl_s: ttl_s(&values),
            };
            async move {
                Ok(credentials::outcome(
                    api::reissue_credentials(&request).await?,
                ))
            }
        },
    )
    .text(text)
    .command(move |values| format!("{command}{}", ttl_flag(values)))
}

pub(super) fn delete(name: &str) -> Confirmation {
    let name = name.to_owned();
    Confirmation::new(
        format!("Delete application {name}?"),
        "Its certificates are revoked, and its user and role are deleted. Its keys are kept."
            .to_owned(),
        "Delete",
        format!("kvorum app remove {name}"),
        move || {
            let name = name.clone();
            async move { api::delete_application(name).await.map(drop) }
        },
    )
}

pub(super) fn enable_auth(warning: String) -> Confirmation {
    Confirmation::new(
        "Turn on authentication?".to_owned(),
        warning,
        "Turn on",
        "kvorum ctl auth enable".to_owned(),
        || async {
            let change = UserChange::SetAuthentication { enabled: true };
            api::change_users(&change).await.map(drop)
        },
    )
}
