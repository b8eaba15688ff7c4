//! Converts the input of the backup setup form into setting changes.

use kvorum_admin_api::backups::BackupOverview;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::{
    BACKUP_INTERVAL, BACKUP_MEMBER, BACKUP_RETENTION, BACKUP_S3_ACCESS_KEY, BACKUP_S3_CA,
    BACKUP_S3_ENDPOINT, BACKUP_S3_REGION, BACKUP_S3_SECRET_KEY, BACKUP_TARGET,
};

use crate::components::dialogs::confirm::form::FormValues;

/// Prefix of an S3 backup target.
pub const S3_SCHEME: &str = "s3://";
/// Settings that apply only to an S3 backup target.
pub const S3_SETTINGS: [&str; 5] = [
    BACKUP_S3_ENDPOINT,
    BACKUP_S3_REGION,
    BACKUP_S3_ACCESS_KEY,
    BACKUP_S3_SECRET_KEY,
    BACKUP_S3_CA,
];
/// Settings that have no effect on the connection to the target.
pub const POLICY_SETTINGS: [&str; 2] = [BACKUP_INTERVAL, BACKUP_RETENTION];

/// Fields that together make up `backup-target`. All others are named after their setting.
pub const KIND: &str = "kind";
/// Field for the directory, and the value of [`KIND`] that selects it.
pub const DIRECTORY: &str = "directory";
/// Field for the S3 bucket, and the value of [`KIND`] that selects it.
pub const BUCKET: &str = "bucket";
/// Field for the folder in the bucket.
pub const FOLDER: &str = "folder";

/// Returns a setting's value; empty if it is not set.
pub fn value<'a>(overview: &'a BackupOverview, name: &str) -> &'a str {
    overview.setting(name).map_or("", |setting| &setting.value)
}

/// Returns `true` if a setting cannot be changed in the console.
pub fn is_locked(overview: &BackupOverview, name: &str) -> bool {
    overview
        .setting(name)
        .is_some_and(|setting| setting.is_locked)
}

/// Returns the settings that the user has changed since the form had the `initial` values.
pub fn changes(
    overview: &BackupOverview,
    initial: &FormValues,
    values: &FormValues,
) -> SettingChanges {
    // The form normalizes the target, and does not show every stored setting.
    let unasked = differences(overview, initial);
    let mut changes = differences(overview, values);
    changes
        .0
        .retain(|name, value| unasked.0.get(name) != Some(value));
    changes
}

/// Returns the settings that differ from the form's values. A field that is empty or hidden unsets its setting.
fn differences(overview: &BackupOverview, values: &FormValues) -> SettingChanges {
    let input = |name: &str| values.get(name).trim();
    let target = match input(KIND) {
        BUCKET => {
            let bucket = input(BUCKET).trim_start_matches(S3_SCHEME);
            let url = format!("{S3_SCHEME}{bucket}/{}", input(FOLDER).trim_matches('/'));
            url.trim_end_matches('/').to_owned()
        }
        _ => input(DIRECTORY).to_owned(),
    };

    let s3 = S3_SETTINGS
        .into_iter()
        .filter(|_| !overview.is_s3_from_host);
    let mut changes = SettingChanges::default();
    for name in [BACKUP_TARGET, BACKUP_MEMBER]
        .into_iter()
        .chain(POLICY_SETTINGS)
        .chain(s3)
    {
        let new = if name == BACKUP_TARGET {
            &target
        } else {
            input(name)
        };
        // The stored secret is not known here. It is removed together with its access key.
        let drops_secret = name == BACKUP_S3_SECRET_KEY
            && overview.setting(name).is_some()
            && input(BACKUP_S3_ACCESS_KEY).is_empty();

        if !is_locked(overview, name) && (new != value(overview, name).trim() || drops_secret) {
            changes
                .0
                .insert(name.to_owned(), (!new.is_empty()).then(|| new.to_owned()));
        }
    }
    changes
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::backups::BackupSetting;

    use super::*;

    fn setting((name, value): (&str, &str)) -> BackupSetting {
        BackupSetting {
            name: name.to_owned(),
            value: value.to_owned(),
            is_locked: false,
        }
    }

    #[test]
    fn changes_only_what_was_edited() {
        let stored = [(BACKUP_TARGET, "/mnt/b"), (BACKUP_S3_REGION, "hidden")];
        let overview = BackupOverview {
            settings: stored.map(setting).into(),
            ..BackupOverview::default()
        };

        let shown = [(KIND, DIRECTORY), (DIRECTORY, "/mnt/b")];
        let edited = [shown[0], shown[1], (BACKUP_RETENTION, "9d")];
        assert_eq!(
            changes(&overview, &FormValues::of(&shown), &FormValues::of(&edited)),
            SettingChanges::default().set(BACKUP_RETENTION, "9d")
        );
    }

    #[test]
    fn keeps_stored_secret_until_its_access_key_is_removed() {
        let stored = [
            (BACKUP_TARGET, "s3://b"),
            (BACKUP_S3_ACCESS_KEY, "id"),
            (BACKUP_S3_SECRET_KEY, ""),
        ];
        let overview = BackupOverview {
            settings: stored.map(setting).into(),
            ..BackupOverview::default()
        };

        let moved = FormValues::of(&[
            (KIND, BUCKET),
            (BUCKET, "b"),
            (FOLDER, "/x/"),
            (BACKUP_S3_ACCESS_KEY, "id"),
        ]);
        assert_eq!(
            differences(&overview, &moved),
            SettingChanges::default().set(BACKUP_TARGET, "s3://b/x")
        );

        let local = FormValues::of(&[(KIND, DIRECTORY), (DIRECTORY, "/mnt/b")]);
        let expected = SettingChanges::default().set(BACKUP_TARGET, "/mnt/b");
        assert_eq!(
            differences(&overview, &local),
            expected
                .unset(BACKUP_S3_ACCESS_KEY)
                .unset(BACKUP_S3_SECRET_KEY)
        );
    }
}
