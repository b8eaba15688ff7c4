//! Dialogs that set up backups and turn them off.

use std::sync::Arc;

use kvorum_admin_api::backups::BackupOverview;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::{
    BACKUP_INTERVAL, BACKUP_MEMBER, BACKUP_RETENTION, BACKUP_S3_ACCESS_KEY, BACKUP_S3_CA,
    BACKUP_S3_ENDPOINT, BACKUP_S3_REGION, BACKUP_S3_SECRET_KEY, BACKUP_TARGET, RESTORE_DRILL,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::pages::backups::setup::{
    BUCKET, DIRECTORY, FOLDER, KIND, POLICY_SETTINGS, S3_SCHEME, S3_SETTINGS, changes, is_locked,
    value,
};

use crate::api;

pub(super) fn form(overview: Arc<BackupOverview>) -> Form {
    let title = overview
        .setting(BACKUP_TARGET)
        .map_or("Set up backups", |_| "Backup settings");
    let mut fields = target_fields(&overview);
    fields.extend(policy_fields(&overview));

    let locked: Vec<&str> = overview
        .settings
        .iter()
        .filter(|setting| setting.is_locked)
        .map(|setting| setting.name.as_str())
        .collect();
    if !locked.is_empty() {
        let note = format!(
            "Locked by this member's file, environment or flags: {}.",
            locked.join(", ")
        );
        fields.insert(0, FormField::note(&note));
    }

    let has_key = overview.recovery_public_key.is_some();
    let initial = FormValues::initial(&fields);
    let edited = move |values: FormValues| changes(&overview, &initial, &values);
    let tested = edited.clone();
    let submit = move |values| save(edited(values), has_key);

    // Without a recovery key, saving continues the setup, even if the settings are complete.
    let form = if has_key {
        Form::edit(title, fields, submit)
    } else {
        Form::new(title, "Save", fields, submit)
    };
    form.secondary("Test connection", move |values| test(tested(values)))
}

fn target_fields(overview: &BackupOverview) -> Vec<FormField> {
    if is_locked(overview, BACKUP_TARGET) {
        return Vec::new();
    }

    let target = value(overview, BACKUP_TARGET);
    let s3 = target.strip_prefix(S3_SCHEME);
    let (bucket, folder) = s3.map_or(("", ""), |path| path.split_once('/').unwrap_or((path, "")));
    let suggested = overview.allowed_paths.first().map_or("", String::as_str);
    let (kind, directory) = match (s3, target) {
        (Some(_), _) | (_, "") => (BUCKET, suggested),
        _ => (DIRECTORY, target),
    };
    let allowed = match overview.allowed_paths.as_slice() {
        [] => "This host allows no backup directory (backup-allowed-paths).".to_owned(),
        paths => format!(
            "Must be in {}. Use a different disk from the data directory, ideally a network share.",
            paths.join(", ")
        ),
    };

    let mut s3_fields = vec![
        FormField::text(BUCKET, "Bucket").setting(BACKUP_TARGET)
            .value(bucket)
            .hint("Needs a lifecycle rule that expires noncurrent versions and aborts incomplete uploads."),
        FormField::text(FOLDER, "Path prefix")
            .value(folder)
            .optional(),
    ];
    s3_fields.extend(connection_fields(overview));

    let mut fields = vec![
        FormField::select(
            KIND,
            "Target type",
            &[(BUCKET, "S3 bucket"), (DIRECTORY, "Directory")],
        )
        .value(kind),
        FormField::text(DIRECTORY, "Directory")
            .setting(BACKUP_TARGET)
            .value(directory)
            .hint(&allowed)
            .shown_if(KIND, &[DIRECTORY]),
    ];
    fields.extend(
        s3_fields
            .into_iter()
            .map(|field| field.shown_if(KIND, &[BUCKET])),
    );
    fields
}

fn connection_fields(overview: &BackupOverview) -> Vec<FormField> {
    if overview.is_s3_from_host {
        return vec![FormField::note(
            "The endpoint and the keys are locked by the member's AWS_* environment variables.",
        )];
    }

    let text = |name, label| {
        FormField::text(name, label)
            .value(value(overview, name))
            .optional()
    };
    let secret_hint = match overview.setting(BACKUP_S3_SECRET_KEY) {
        Some(_) => {
            "Leave empty to keep the stored key. If you change the endpoint, enter it again."
        }
        None => "Stored encrypted and never shown again.",
    };
    vec![
        text(BACKUP_S3_ENDPOINT, "Endpoint")
            .placeholder("https://s3.example.com")
            .hint("Leave empty for Amazon S3."),
        text(BACKUP_S3_REGION, "Region").placeholder("us-east-1"),
        text(BACKUP_S3_ACCESS_KEY, "Access key")
            .hint("On AWS, leave empty to use the host's role."),
        FormField::password(BACKUP_S3_SECRET_KEY, "Secret key")
            .optional()
            .hint(secret_hint),
        FormField::multiline(BACKUP_S3_CA, "CA certificate")
            .value(value(overview, BACKUP_S3_CA))
            .optional()
            .hint("PEM. Only for a server with a private CA."),
    ]
}

fn policy_fields(overview: &BackupOverview) -> Vec<FormField> {
    let mut members = vec![("", "The leader")];
    members.extend(
        overview
            .members
            .iter()
            .map(|name| (name.as_str(), name.as_str())),
    );

    let fields = [
        (
            BACKUP_INTERVAL,
            FormField::text(BACKUP_INTERVAL, "Snapshot interval").hint("Such as 6h or 1d."),
        ),
        (
            BACKUP_RETENTION,
            FormField::text(BACKUP_RETENTION, "Retention").hint("Older backups are deleted."),
        ),
        (
            BACKUP_MEMBER,
            FormField::select(BACKUP_MEMBER, "Backup member", &members)
                .hint("The member that writes the backups. Choose one if the directory is not shared between the hosts."),
        ),
    ];
    let unlocked = fields
        .into_iter()
        .filter(|(name, _)| !is_locked(overview, name));
    unlocked
        .map(|(name, field)| field.value(value(overview, name)))
        .collect()
}

/// Returns a summary if the test passes on all reachable members, and otherwise the first failure.
async fn test(changes: SettingChanges) -> Result<String, ApiError> {
    let mut passed = Vec::new();
    let mut skipped = String::new();
    for result in api::backups::test(changes).await? {
        match result.error {
            None => passed.push(result.member),
            Some(_) if result.is_unreachable => {
                skipped += &format!(" {} is unreachable and was not tested.", result.member)
            }
            Some(error) => {
                let message = format!(
                    "connection test failed on member {}: {error}",
                    result.member
                );
                return Err(ApiError::invalid_input(&message));
            }
        }
    }

    if passed.is_empty() {
        return Err(ApiError::invalid_input(
            "no reachable member can take these backups",
        ));
    }
    Ok(format!(
        "Connection test passed on {}.{skipped}",
        passed.join(", ")
    ))
}

async fn save(changes: SettingChanges, has_key: bool) -> Result<FormOutcome, ApiError> {
    if changes
        .0
        .keys()
        .any(|name| !POLICY_SETTINGS.contains(&name.as_str()))
    {
        test(changes.clone()).await?;
    }

    if !has_key {
        return super::recovery_key::create(changes).await;
    }

    api::configure(changes).await?;
    Ok(FormOutcome::Close)
}

pub(super) fn end_drill() -> Confirmation {
    Confirmation::new(
        "Is the original cluster permanently gone?".to_owned(),
        "This cluster then writes to the original's backup target, deletes its expired backups, and sends notifications."
            .to_owned(),
        "Resume backups",
        format!("kvorum config unset {RESTORE_DRILL}"),
        || api::configure(SettingChanges::default().unset(RESTORE_DRILL)),
    )
}

pub(super) fn turn_off() -> Confirmation {
    let names = || [BACKUP_TARGET].into_iter().chain(S3_SETTINGS);
    Confirmation::new(
        "Turn off backups?".to_owned(),
        "Later changes will not be backed up, and stored S3 keys are deleted. The files in the target are kept."
            .to_owned(),
        "Turn off backups",
        format!("kvorum config unset {}", names().collect::<Vec<_>>().join(" ")),
        move || api::configure(names().fold(SettingChanges::default(), SettingChanges::unset)),
    )
}
