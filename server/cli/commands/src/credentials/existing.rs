//! Compares the files of an earlier run with what a command requests, so that scripts can repeat it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use kvorum_admin_api::{CertificateKind, CertificateState, JoinTokenRole};
use kvorum_pki::{JoinToken, RootPin, safe_path};

use super::output_files::OutputFiles;
use super::renew::{Renewal, renew_unprivileged};
use super::{Holder, IssueArgs, ownership};
use crate::cert::state_name;
use crate::client::{AdminClient, EndpointArgs, ca_status};

/// Fails with the first difference, unless the files hold the requested certificate and the cluster accepts it.
pub(super) fn check<H: Holder>(
    args: &IssueArgs,
    holder: &H,
    client: &AdminClient,
    output: &OutputFiles,
) -> Result<()> {
    let user = &output.user;
    let (bundle, _roots) = output.read()?;
    let serial = bundle.chain.serial.to_string();
    let mut listed = ca_status(client)?.certificates.into_iter();
    let found = listed
        .find(|listed| listed.has_serial(&serial) && listed.subject == *user)
        .with_context(|| format!("this cluster does not list its certificate for {user}"))?;
    ensure!(
        found.state == CertificateState::Valid,
        "its certificate is {}",
        state_name(&found)
    );

    let is_admin = found.kind == CertificateKind::Admin;
    for (property, is_same) in [
        ("its type", is_admin == (H::ROLE == JoinTokenRole::Admin)),
        ("--managed", args.managed == found.is_managed),
        (
            "--ttl",
            args.ttl.is_none_or(|ttl_s| ttl_s == found.lifetime_s),
        ),
    ] {
        ensure!(is_same, "its certificate differs in {property}");
    }
    match (args.ttl, found.no_renewal) {
        (Some(_), false) => bail!("its certificate can be renewed, whereas one with --ttl cannot"),
        (None, true) => bail!("its certificate was issued with --ttl"),
        _ => {}
    }
    holder.check(client, user)?;

    if let Some((uid, gid)) = args.owner.as_deref().map(ownership::parse).transpose()? {
        let key = safe_path::metadata(&output.key)?;
        ensure!(
            key.uid() == uid && gid.is_none_or(|gid| gid == key.gid()),
            "it has another owner"
        );
    }
    Ok(())
}

/// Returns the user's files if they are complete and from the token's cluster.
pub(super) fn enrolled(token: &JoinToken, dir: &Path, user: &str) -> Option<OutputFiles> {
    let output = OutputFiles::new(dir, user).ok()?;
    let (_, roots) = output.read().ok()?;
    let is_pinned = |root| RootPin::from_certificate(root).is_ok_and(|pin| pin == token.pin);
    (roots.iter().any(is_pinned) && !output.endpoints().is_empty()).then_some(output)
}

/// Has the cluster confirm an enrolled certificate. Without an administrator's rights, only a renewal request can do
/// that, so a certificate that is due is renewed.
pub(super) fn confirm_enrolled(cluster: &EndpointArgs, output: &OutputFiles) -> Result<String> {
    let serial = output.serial();
    let renewal = Renewal {
        endpoints: cluster.explicit_urls(),
        is_forced: false,
        new_key: false,
    };
    let result = renew_unprivileged(&renewal, output).with_context(|| {
        format!(
            "{} already exists (move it to enroll again), and its certificate was not confirmed",
            output.key.display()
        )
    })?;

    let change = if output.serial() == serial {
        "; nothing changed"
    } else {
        ""
    };
    Ok(format!("{result}\nThe token was not needed{change}.\n"))
}
