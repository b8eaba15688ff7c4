//! Enrollment: obtains a client certificate with a join token, on a host that has no certificate yet.

use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_admin_api::JoinTokenRole;
use kvorum_pki::secret_files::SECRET_MODE;
use kvorum_pki::{JoinToken, KeyPair, safe_path};

use super::output_files::{self, OutputFiles};
use super::{Holder, certificates, client_config, renew, usage_hint};
use crate::join_token::JOIN_TIMEOUT;

/// Obtains and saves the certificate. The token must have been issued for `user`.
///
/// Returns a usage hint with `endpoints`, or with the voters' client URLs if that is empty.
pub(super) fn enroll<H: Holder>(
    token: &JoinToken,
    out_dir: &Path,
    user: &str,
    endpoints: &[String],
) -> Result<String> {
    let _cleanup = output_files::CreatedDirs::before(out_dir);
    let output = OutputFiles::new(out_dir, user)?;

    // The token becomes bound to this key, so a retry needs it. Keep it on disk until the certificate is saved.
    let pending = out_dir.join(format!(".join-{}.key", token.id));
    let key = if pending.exists() {
        output_files::read_key(&pending)?
    } else {
        check_no_overwrite(&output, None)?;
        let key = KeyPair::generate()?;
        output_files::replace(&pending, key.to_pem().as_bytes(), SECRET_MODE)?;
        key
    };

    let (bundle, granted) = kvorum_trust::enroll(token, key, user, JOIN_TIMEOUT)?;
    ensure!(
        user == granted.name,
        "the member issued a certificate for {:?} instead of {user:?}",
        granted.name
    );
    check_no_overwrite(&output, Some(&bundle.key))?;
    output.write(&bundle, &certificates(granted.bundle_der))?;
    safe_path::remove_file(&pending)
        .with_context(|| format!("failed to remove {}", pending.display()))?;

    let addresses = if endpoints.is_empty() {
        usage_hint::voter_urls(granted.members)
    } else {
        endpoints.to_vec()
    };
    output.write_endpoints(&addresses)?;
    let profile = client_config::write_for_certificate(&output, &addresses)?;

    // The token does not say which keys its user may access.
    let may_be_kubernetes = H::ROLE == JoinTokenRole::Client;
    let renewal = renew::enable_timer(&output.dir, H::COMMAND);
    Ok(
        usage_hint::usage_hint(&output, &bundle, &addresses, may_be_kubernetes)
            + &profile
            + &renewal,
    )
}

/// Fails if another certificate's key would be overwritten.
fn check_no_overwrite(output: &OutputFiles, own_key: Option<&KeyPair>) -> Result<()> {
    let existing = output_files::read_key(&output.key).ok();
    let is_own = existing
        .is_some_and(|existing| own_key.is_some_and(|own_key| existing.pkcs8() == own_key.pkcs8()));
    if !output.key_exists() || is_own {
        return Ok(());
    }

    bail!(
        "{} already exists; move it and retry, or specify another --out-dir",
        output.key.display()
    )
}
