//! Generates an application's key or password and packs its files. Neither is stored or logged.

use bytes::Bytes;
use kvorum_admin_api::applications::{ApplicationCredentials, CredentialFile, Snippet};
use kvorum_admin_api::{ErrorCode, Secret, Timestamp, base64};
use kvorum_member::{AdminError, MemberHandle};
use kvorum_pki::secret_files::{PUBLIC_MODE, SECRET_MODE};
use kvorum_pki::{KeyPair, certificates_to_pem, csr};
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::{CertificateIssueRequest, CertificateKind};
use kvorum_trust::{KeyOrigin, MemberCa as _};

use super::endpoints::Endpoints;
use crate::password;

/// Files that authenticate an application, and how to renew them.
pub(super) struct Issued {
    files: Vec<CredentialFile>,
    renewal: String,
}

fn internal(error: impl ToString) -> AdminError {
    AdminError::new(ErrorCode::Internal, error.to_string())
}

fn file(name: impl Into<String>, content: String, is_private: bool) -> CredentialFile {
    CredentialFile {
        name: name.into(),
        content: Secret(content),
        is_private,
    }
}

/// Generates a key and has the cluster CA certify it. The application's other keys stay valid.
///
/// The access ends after `ttl_s` seconds. With 0, the certificate has the default lifetime and can be renewed.
pub(super) async fn issue_certificate(
    member: &MemberHandle,
    name: &str,
    ttl_s: i64,
    by: &str,
) -> Result<Issued, AdminError> {
    let key = KeyPair::generate().map_err(internal)?;
    let request = CertificateIssueRequest {
        user: name.to_owned(),
        kind: CertificateKind::Client.into(),
        csr_der: csr::create(&key).map_err(internal)?.into(),
        ttl_s,
        no_renewal: ttl_s > 0,
        ..CertificateIssueRequest::default()
    };

    let by = IssuedBy::Administrator(by.to_owned());
    let issued = member
        .ca()
        .issue_certificate(by, KeyOrigin::ThisHost, &request)
        .await
        .map_err(AdminError::from)?;

    let renewal = if request.no_renewal {
        "It cannot be renewed."
    } else {
        "`kvorum app renew` in the directory of the files extends that, and the application needs no restart."
    };
    Ok(Issued {
        files: vec![
            file(format!("{name}.key"), key.to_pem().to_string(), true),
            file(
                format!("{name}.crt"),
                certificates_to_pem(&issued.chain_der),
                false,
            ),
        ],
        renewal: format!(
            "The certificate is valid until {}, also through rotations of the root CA. {renewal}",
            Timestamp::from_unix_s(issued.not_after_unix_s)
        ),
    })
}

/// Generates a password, and returns it with its hash.
pub(super) async fn generate_password(
    member: &MemberHandle,
    name: &str,
) -> Result<(Issued, Bytes), AdminError> {
    let password = password::generate()?;
    let hash = member
        .auth()
        .hash_password(password.clone().into())
        .await
        .map_err(|error| AdminError::unavailable(error.to_string()))?;

    let issued = Issued {
        files: vec![file(format!("{name}.password"), password, true)],
        renewal: format!(
            "The application uses a password, which does not expire and is accepted only while authentication is on. To \
             replace it, reissue the credentials in the console or with `kvorum app renew {name}`."
        ),
    };
    Ok((issued, hash))
}

impl Issued {
    /// Adds the trusted roots, the endpoints and the snippets, and packs the archive.
    pub(super) fn bundle(
        self,
        member: &MemberHandle,
        name: &str,
        endpoints: &Endpoints,
        snippets: Vec<Snippet>,
    ) -> Result<ApplicationCredentials, AdminError> {
        let Self { mut files, renewal } = self;
        if endpoints.has_tls() && endpoints.tls.uses_cluster_ca {
            let ca_state = member.ca_state();
            let roots = certificates_to_pem(ca_state.root_bundle());
            files.push(file("ca.crt", roots, false));
        }

        // `kvorum app renew` reads this file.
        files.push(file("endpoints", endpoints.urls.join("\n") + "\n", false));
        files.push(file("README.md", readme(name, &renewal, &snippets), false));

        let archive = archive(name, &files, member.time().now).map_err(internal)?;
        Ok(ApplicationCredentials {
            name: name.to_owned(),
            archive: Secret(base64::encode(&archive)),
            warnings: endpoints.warnings(name),
            files,
            snippets,
            renewal,
        })
    }
}

fn readme(name: &str, renewal: &str, snippets: &[Snippet]) -> String {
    let mut text =
        format!("# Credentials of {name}\n\n{renewal}\n\nRun the examples in this directory.\n");
    for Snippet { client, note, code } in snippets {
        text += &format!("\n## {client}\n\n{note}\n");
        if !code.is_empty() {
            text += &format!("\n```\n{code}```\n");
        }
    }
    text
}

fn archive(dir: &str, files: &[CredentialFile], now: Timestamp) -> std::io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for file in files {
        let content = file.content.0.as_bytes();
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(if file.is_private {
            SECRET_MODE
        } else {
            PUBLIC_MODE
        });
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(now.unsigned_s());
        archive.append_data(&mut header, format!("{dir}/{}", file.name), content)?;
    }
    archive.into_inner()
}
