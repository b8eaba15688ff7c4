//! Compares the files of an earlier run with what a command requests, so that scripts can repeat it.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use kvorum_admin_api::{CertificateKind, CertificateState};
use kvorum_pki::{JoinToken, RootPin, safe_path};

use super::output_files::OutputFiles;
use super::{ClientArgs, IssueArgs, RenewArgs, ownership, renew, state_name};
use crate::commands::client::{AdminClient, ca_status};

/// Properties that a command requests for a certificate.
#[derive(Default)]
pub(in crate::commands) struct RequestedCertificate {
    /// `None` accepts any lifetime.
    pub(in crate::commands) ttl_s: Option<i64>,
    pub(in crate::commands) is_admin: bool,
    pub(in crate::commands) is_managed: bool,
    pub(in crate::commands) no_renewal: bool,
}

impl RequestedCertificate {
    /// Fails with the first difference, unless `dir` holds such a certificate and the cluster accepts it.
    pub(in crate::commands) fn check(
        &self,
        client: &AdminClient,
        dir: &Path,
        user: &str,
    ) -> Result<()> {
        let (bundle, _roots) = OutputFiles::new(dir, user)?.read()?;
        let serial = bundle.chain.serial.to_string();
        let mut listed = ca_status(client)?.certificates.into_iter();
        let found = listed.find(|listed| listed.serial == serial && listed.subject == user);
        let found = found
            .with_context(|| format!("this cluster does not list its certificate for {user}"))?;
        ensure!(
            found.state == CertificateState::Valid,
            "its certificate is {}",
            state_name(&found)
        );

        for (flag, is_same) in [
            (
                "--admin",
                self.is_admin == (found.kind == CertificateKind::Admin),
            ),
            ("--managed", self.is_managed == found.is_managed),
            ("--no-renewal", self.no_renewal == found.no_renewal),
            (
                "--ttl",
                self.ttl_s.is_none_or(|ttl_s| ttl_s == found.lifetime_s),
            ),
        ] {
            ensure!(is_same, "its certificate differs in {flag}");
        }
        Ok(())
    }
}

/// Fails with the first difference between the files and the arguments of `cert client`.
pub(super) fn check(args: &ClientArgs, client: &AdminClient, output: &OutputFiles) -> Result<()> {
    let requested = RequestedCertificate {
        ttl_s: args.issue.ttl,
        is_admin: args.issue.admin,
        is_managed: args.managed,
        no_renewal: args.no_renewal,
    };
    requested.check(client, &output.dir, &args.name)?;
    ensure!(
        args.access.is_granted(client, &args.name)?,
        "its user has different access; see `kvorum connect --list`"
    );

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
pub(super) fn confirm_enrolled(issue: IssueArgs, output: &OutputFiles) -> Result<String> {
    let serial = output.serial();
    let args = RenewArgs {
        name: None,
        new_key: false,
        issue,
    };
    let result = renew::renew_unprivileged(&args, output).with_context(|| {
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
