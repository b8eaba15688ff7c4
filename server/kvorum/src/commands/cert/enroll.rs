//! Client certificate by join token, for machines that have no certificate yet.

use std::fs;
use std::path::Path;

use kvorum_member::ca;
use kvorum_pki::secret_files::SECRET_MODE;
use kvorum_pki::{JoinToken, KeyPair};

use super::output_files::{self, OutputFiles};
use super::{certificates, renew, shown, usage_hint};
use crate::commands::join::PATIENCE;

/// Gets the certificate. If `user` is not empty, the token must be for this user. Returns a usage hint with these
/// endpoints, or without any with those of the members.
pub(in crate::commands) fn get(
    token: &JoinToken,
    out_dir: &Path,
    user: &str,
    endpoints: &[String],
) -> Result<String, String> {
    let told = |error| format!("{}: {error}", out_dir.display());
    fs::create_dir_all(out_dir).map_err(told)?;

    // The token is bound to this key, which is therefore kept until the certificate is saved.
    let pending = out_dir.join(format!(".join-{}.key", token.id));
    let key = if pending.exists() {
        output_files::read_key(&pending)?
    } else {
        if !user.is_empty() {
            check_free(&OutputFiles::of(out_dir, user)?, user, None)?;
        }
        let key = KeyPair::generate().map_err(shown)?;
        output_files::replace(&pending, key.to_pem().as_bytes(), SECRET_MODE)?;
        key
    };
    let (bundle, granted) = ca::enroll(token, key, user, PATIENCE).map_err(shown)?;
    let output = OutputFiles::of(out_dir, &granted.name)?;
    check_free(&output, &granted.name, Some(&bundle.key))?;
    output.write(&bundle, &certificates(granted.bundle_der))?;
    fs::remove_file(&pending).map_err(told)?;

    let addresses = if endpoints.is_empty() {
        usage_hint::of_voters(granted.members)
    } else {
        endpoints.to_vec()
    };
    output.write_endpoints(&addresses)?;

    let renewal = renew::enable_timer(&output.dir);
    Ok(usage_hint::usage_hint(&output, &granted.name, &bundle, &addresses) + &renewal)
}

/// Checks that no key of another certificate would be overwritten.
fn check_free(output: &OutputFiles, user: &str, own: Option<&KeyPair>) -> Result<(), String> {
    let there = output_files::read_key(&output.key).ok();
    let is_own = there.is_some_and(|there| own.is_some_and(|own| there.pkcs8() == own.pkcs8()));
    if !output.is_taken() || is_own {
        return Ok(());
    }

    Err(format!(
        "{} exists already: move it away and repeat this command, or run `kvorum cert renew {}` with the certificate of an \
         administrator",
        output.key.display(),
        usage_hint::operand(user)
    ))
}
