//! Dialog that adds or edits a notification channel.

use kvorum_admin_api::notifications::{
    ChannelKind, EmailSettings, NotificationChannel, SaveChannelRequest, SmtpSecurity,
};
use kvorum_admin_api::{Secret, endpoints};
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};

use crate::api;

const KINDS: [(&str, &str); 4] = [
    ("webhook", "Webhook (JSON)"),
    ("slack", "Slack-compatible webhook"),
    ("ntfy", "ntfy"),
    ("email", "Email"),
];
const SECURITIES: [(&str, &str); 3] = [("starttls", "STARTTLS"), ("tls", "TLS"), ("none", "None")];
const KEEP_HINT: &str = "Stored encrypted. Leave empty to keep it.";
const SEALED_HINT: &str = "Stored encrypted and not shown again.";

/// Returns the form for a new channel, or for `old`.
pub(super) fn channel_form(old: Option<&NotificationChannel>) -> Form {
    let mut fields = Vec::new();
    match old {
        None => {
            fields.push(FormField::text("name", "Name").placeholder("on-call"));
            fields.push(FormField::select("kind", "Type", &KINDS));
            fields.extend([
                url_field(ChannelKind::Webhook).shown_if("kind", &["webhook"]),
                url_field(ChannelKind::Slack).shown_if("kind", &["slack"]),
                url_field(ChannelKind::Ntfy).shown_if("kind", &["ntfy"]),
                token_field().shown_if("kind", &["webhook", "ntfy"]),
            ]);
            let email = email_fields(None, SEALED_HINT).into_iter();
            fields.extend(email.map(|field| field.shown_if("kind", &["email"])));
        }
        Some(old) => fields = edit_fields(old),
    }

    let title = old.map_or_else(
        || "Add channel".to_owned(),
        |old| format!("Edit {}", old.name),
    );
    let (saved, tested) = (old.cloned(), old.cloned());
    let save = move |values: FormValues| {
        let request = request(&values, saved.as_ref());
        async move {
            api::call(endpoints::SaveChannel, &request)
                .await
                .map(|_| FormOutcome::Close)
        }
    };
    let test = move |values: FormValues| {
        let request = request(&values, tested.as_ref());
        async move {
            api::call(endpoints::TestChannelDraft, &request).await?;
            Ok("Test notification sent.".to_owned())
        }
    };
    let form = match old {
        Some(_) => Form::edit(&title, fields, save),
        None => Form::new(&title, "Save", fields, save),
    };
    form.secondary("Send test", test)
}

fn edit_fields(old: &NotificationChannel) -> Vec<FormField> {
    let secret_hint = if old.has_secret {
        KEEP_HINT
    } else {
        SEALED_HINT
    };
    if old.kind == ChannelKind::Email {
        return email_fields(old.email.as_ref(), secret_hint);
    }

    let url = url_field(old.kind);
    let mut fields = vec![if old.is_url_sealed {
        url.optional()
            .placeholder(&old.destination())
            .hint(KEEP_HINT)
    } else {
        url.value(&old.url)
    }];
    if old.has_secret {
        fields.push(token_field().hint(secret_hint));
        fields.push(FormField::checkbox(
            "remove_secret",
            "Remove the stored token",
            false,
        ));
    } else if old.kind != ChannelKind::Slack {
        fields.push(token_field());
    }
    fields
}

fn url_field(kind: ChannelKind) -> FormField {
    let (placeholder, hint) = match kind {
        ChannelKind::Slack => (
            "https://hooks.slack.com/services/…",
            "For Discord, append /slack to the URL of its webhook. Stored encrypted and not shown again.",
        ),
        ChannelKind::Ntfy => ("https://ntfy.sh/topic", SEALED_HINT),
        _ => (
            "https://alerts.example.com/kvorum",
            "Receives a POST request with a JSON body.",
        ),
    };
    FormField::text("url", "URL")
        .placeholder(placeholder)
        .hint(hint)
}

fn token_field() -> FormField {
    FormField::password("secret", "Bearer token")
        .optional()
        .hint(SEALED_HINT)
}

fn email_fields(old: Option<&EmailSettings>, password_hint: &str) -> Vec<FormField> {
    let empty = EmailSettings::default();
    let email = old.unwrap_or(&empty);
    let security = match email.security {
        SmtpSecurity::Starttls => "starttls",
        SmtpSecurity::Tls => "tls",
        SmtpSecurity::None => "none",
    };
    let port = old.map(|old| old.port.to_string()).unwrap_or_default();

    vec![
        FormField::text("to", "Recipients")
            .value(&email.to.join(", "))
            .hint("Separate addresses with commas."),
        FormField::text("from", "Sender")
            .value(&email.from)
            .placeholder("kvorum@example.com"),
        FormField::text("host", "SMTP server")
            .value(&email.host)
            .placeholder("smtp.example.com"),
        FormField::select("security", "Encryption", &SECURITIES).value(security),
        FormField::input("port", "Port", "number")
            .value(&port)
            .optional()
            .hint("Default: 587 for STARTTLS, 465 for TLS, 25 without encryption."),
        FormField::text("user", "User name")
            .value(&email.user)
            .optional(),
        FormField::password("secret", "Password")
            .optional()
            .hint(password_hint),
    ]
}

fn request(values: &FormValues, old: Option<&NotificationChannel>) -> SaveChannelRequest {
    let text = |name: &str| values.get(name).trim().to_owned();
    let kind = match (old, values.get("kind")) {
        (Some(old), _) => old.kind,
        (None, "slack") => ChannelKind::Slack,
        (None, "ntfy") => ChannelKind::Ntfy,
        (None, "email") => ChannelKind::Email,
        (None, _) => ChannelKind::Webhook,
    };

    let security = match values.get("security") {
        "tls" => SmtpSecurity::Tls,
        "none" => SmtpSecurity::None,
        _ => SmtpSecurity::Starttls,
    };
    let email = (kind == ChannelKind::Email).then(|| EmailSettings {
        host: text("host"),
        // The server rejects port 0 with an explanation.
        port: match values.get("port") {
            "" => security.default_port(),
            port => port.parse().unwrap_or(0),
        },
        security,
        user: text("user"),
        from: text("from"),
        to: values
            .get("to")
            .split(',')
            .map(|address| address.trim().to_owned())
            .filter(|address| !address.is_empty())
            .collect(),
    });

    let secret = values.get("secret");
    let changes_secret = !secret.is_empty() || values.is_checked("remove_secret");
    SaveChannelRequest {
        name: old.map_or_else(|| text("name"), |old| old.name.clone()),
        kind,
        replace: old.is_some(),
        url: Some(Secret(text("url"))).filter(|url| !url.0.is_empty()),
        secret: changes_secret.then(|| Secret(secret.to_owned())),
        email,
    }
}
