//! Generated passwords: their random bytes, and the dialog that shows one.

use js_sys::{Function, Reflect, Uint8Array};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::form::FormOutcome;
use kvorum_ui_logic::loopback::is_loopback;
use kvorum_ui_logic::pages::users::passwords::{PasswordSeed, Passwords};
use leptos::prelude::*;
use wasm_bindgen::{JsCast as _, JsValue};

use crate::components::{CopyButton, result_view};

pub(super) const PASSWORDS: Passwords = Passwords { seed, show };

fn seed() -> Result<PasswordSeed, ApiError> {
    let mut seed = PasswordSeed::default();
    fill_random(&mut seed)
        .map_err(|_| ApiError::invalid_input("this browser failed to generate a password"))?;
    Ok(seed)
}

/// Calls `crypto.getRandomValues`.
fn fill_random(bytes: &mut [u8]) -> Result<(), JsValue> {
    let crypto = Reflect::get(&window(), &"crypto".into())?;
    let fill: Function = Reflect::get(&crypto, &"getRandomValues".into())?.dyn_into()?;

    let array = Uint8Array::from(&*bytes);
    fill.call1(&crypto, &array)?;
    array.copy_to(bytes);
    Ok(())
}

fn show(name: String, password: String) -> FormOutcome {
    let title = format!("Password of {name}");
    let location = window().location();
    let url = location.origin().unwrap_or_default();
    let is_local = is_loopback(&location.host().unwrap_or_default());

    let fact = |label: &'static str, subject: &'static str, text: &String| {
        view! { <div><dt>{label}</dt><dd><code>{text.clone()}</code><CopyButton text=text.clone() subject/></dd></div> }
    };
    let result = move || {
        view! {
            <p>"Give this to the user now: the password is not shown again. The user can change it under Account."</p>
            <dl class="facts">
                {(!is_local).then(|| fact("Console", "URL", &url))}
                {fact("User", "username", &name)}
                {fact("Password", "password", &password)}
            </dl>
            {is_local.then(|| view! {
                <p>"This page's address works only on your host. To sign in from another, "
                    <a href="/manual/security/console#open-the-console-from-the-lan" target="_blank" rel="external">"open the console to the LAN"</a>"."
                </p>
            })}
        }
        .into_any()
    };
    FormOutcome::view(&title, result_view(result))
}
