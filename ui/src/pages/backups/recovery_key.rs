//! Dialog that creates a recovery key, and uses it only once it has been saved.

use kvorum_admin_api::backups::NewRecoveryKey;
use kvorum_admin_api::base64;
use kvorum_admin_api::settings::SettingChanges;
use kvorum_settings::BACKUP_KEY;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::{
    Form, FormField, FormOutcome, FormValues,
};
use kvorum_ui_logic::pages::backups::restore_guide::KEY_FILE;
use leptos::prelude::document;
use wasm_bindgen::JsCast as _;
use web_sys::HtmlElement;

use crate::api;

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

    let save = move |_| {
        let next = || FormOutcome::Next(confirm(secret.clone(), changes.clone()).into());
        std::future::ready(download(&file).map(|()| next()))
    };
    let form = Form::new("Save the recovery key", "Download key", Vec::new(), save).text(
        "This key restores the cluster from its backups, even if all hosts are lost. The cluster does not keep it. Store it \
         outside of the hosts and the backup target, such as in a password manager.",
    );
    Ok(FormOutcome::Next(form.into()))
}

/// Returns the form that applies `changes`. The key is never shown, so it can only be pasted from the saved file.
fn confirm(secret: String, changes: SettingChanges) -> Form {
    let hint = format!("Open {KEY_FILE}, and paste its contents.");
    let field = FormField::password(PASTED, "Contents of the saved file").hint(&hint);
    let apply = move |values: FormValues| {
        let (is_saved, changes) = (values.get(PASTED).contains(&secret), changes.clone());
        async move {
            if !is_saved {
                let text = "this is not the new key: paste the contents of the latest download";
                return Err(ApiError::invalid_input(text));
            }
            api::configure(changes).await?;
            Ok(FormOutcome::Close)
        }
    };
    Form::new(
        "Confirm the recovery key",
        "Use this key",
        vec![field],
        apply,
    )
}

fn download(file: &str) -> Result<(), ApiError> {
    let href = format!("data:text/plain;base64,{}", base64::encode(file.as_bytes()));
    let link = document().create_element("a").and_then(|link| {
        link.set_attribute("href", &href)?;
        link.set_attribute("download", KEY_FILE)?;
        Ok(link)
    });

    let link = link.map_err(|_| ApiError::invalid_input("this browser cannot download the key"))?;
    link.unchecked_into::<HtmlElement>().click();
    Ok(())
}

/// Returns the form that replaces a lost or stolen key.
pub(super) fn replace() -> Form {
    Form::new("Replace the recovery key", "Create new key", Vec::new(), |_| create(SettingChanges::default()))
        .text("The new key also restores the existing backups. The old key cannot restore backups that are written from now on.")
        .command(|_| "kvorum backup setup --recovery-key NEW_FILE".to_owned())
}
