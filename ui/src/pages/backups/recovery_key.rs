//! Dialog that creates a recovery key, and uses it only once it has been saved.

use kvorum_admin_api::backups::NewRecoveryKey;
use kvorum_admin_api::base64;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::BACKUP_KEY;
use leptos::prelude::document;
use wasm_bindgen::JsCast as _;
use web_sys::HtmlElement;

use crate::api::{self, ApiError};
use crate::components::{Form, FormField, FormOutcome};

const FILE_NAME: &str = "kvorum-recovery.key";
const PASTED: &str = "pasted";

/// Generates a key, and returns the form that applies it together with `changes`.
pub(super) async fn create(changes: SettingChanges) -> Result<FormOutcome, ApiError> {
    let NewRecoveryKey {
        recovery_key,
        backup_key,
    } = api::backups::recovery_key().await?;
    let changes = changes.set(BACKUP_KEY, &backup_key.0);
    let file = recovery_key.0;
    let secret = file.lines().last().unwrap_or_default().to_owned();

    // The key is never shown, so it can only be pasted from the saved file.
    let field = FormField::password(PASTED, "Contents of the saved file")
        .hint("Open the downloaded file, and paste its contents.");
    let form = Form::new("Save the recovery key", "Use this key", vec![field], move |values| {
        let (is_saved, changes) = (values.get(PASTED).contains(&secret), changes.clone());
        async move {
            if !is_saved {
                return Err(ApiError::invalid_input("this is not the new key: download it, and paste the contents of the file"));
            }
            api::backups::configure(changes).await?;
            Ok(FormOutcome::Close)
        }
    })
    .text(
        "This key restores the cluster from its backups, even if all hosts are lost. The cluster does not keep it. Store it \
         outside of the hosts and the backup target, such as in a password manager.",
    )
    .secondary("Download key", move |_| std::future::ready(download(&file)));
    Ok(FormOutcome::Next(form.into()))
}

fn download(file: &str) -> Result<String, ApiError> {
    let href = format!("data:text/plain;base64,{}", base64::encode(file.as_bytes()));
    let link = document().create_element("a").and_then(|link| {
        link.set_attribute("href", &href)?;
        link.set_attribute("download", FILE_NAME)?;
        Ok(link)
    });

    let link = link.map_err(|_| ApiError::invalid_input("this browser cannot download the key"))?;
    link.unchecked_into::<HtmlElement>().click();
    Ok(format!("Downloaded {FILE_NAME}."))
}

/// Returns the form that replaces a lost or stolen key.
pub(super) fn replace() -> Form {
    Form::new("Replace the recovery key", "Create new key", Vec::new(), |_| create(SettingChanges::default()))
        .text("The new key also restores the existing backups. The old key restores none that are written from now on.")
        .command(|_| "kvorum backup setup --recovery-key NEW_FILE".to_owned())
}
