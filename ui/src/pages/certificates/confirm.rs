//! Confirmations for cluster CA actions.

use kvorum_admin_api::{Empty, RevocationTarget, RevokeRequest, RotateCaRequest, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::Confirmation;

use crate::api;

/// Number of leading trust domain characters that must be typed to confirm a root CA rotation.
const CHALLENGE_LEN: usize = 8;

/// Cluster CA action that requires confirmation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum CaAction {
    /// Revoke a certificate.
    Revoke {
        serial: String,
        subject: String,
        is_member: bool,
        /// Descriptions of the other certificates that are revoked with it.
        others: Vec<String>,
        /// One of those is its current renewal.
        with_renewals: bool,
    },
    /// Revoke a key that the configuration file declares.
    RevokeDeclaredKey { serial: String, user: String },
    /// Revoke all certificates of an application that the configuration file declares.
    RevokeDeclaredApplication(String),
    /// Undo a revocation.
    Allow(RevocationTarget, String),
    /// Revoke a join token.
    RevokeToken(String),
    /// Start a root CA rotation in this trust domain.
    Rotate(String),
    /// Continue the rotation without unreachable members.
    Force(String),
}

impl CaAction {
    fn title(&self) -> String {
        match self {
            Self::Revoke { subject, .. } => format!("Revoke the certificate of {subject}?"),
            Self::RevokeDeclaredKey { user, .. } => format!("Revoke the key of {user}?"),
            Self::RevokeDeclaredApplication(name) => format!("Revoke {name}?"),
            Self::Allow(_, name) => format!("Reinstate {name}?"),
            Self::RevokeToken(_) => "Revoke token?".to_owned(),
            Self::Rotate(_) => "Rotate root CA?".to_owned(),
            Self::Force(..) => "Force rotation?".to_owned(),
        }
    }

    fn text(&self) -> &'static str {
        match self {
            Self::Revoke {
                is_member: true, ..
            } => {
                "All members reject the certificate within seconds. Its member is disconnected from the cluster until \
                 it rejoins with a token. Make sure that the remaining members have a quorum."
            }
            Self::Revoke { .. } => {
                "All members reject the certificate within seconds and close its connections, including watches."
            }
            Self::RevokeDeclaredKey { .. } => {
                "This cluster rejects the key within seconds, whatever its kvorum.toml says. To remove the user from all sites, \
                 delete its section from their files instead, and reload."
            }
            Self::RevokeDeclaredApplication(_) => {
                "All members reject its certificates within seconds, whatever their kvorum.toml says. To delete the \
                 application, first delete its section on all hosts, and reload."
            }
            Self::Allow(RevocationTarget::User(_), _) => {
                "The user can sign in and get new certificates again. Its earlier certificates stay revoked."
            }
            Self::Allow(..) => "Clients can connect with it again immediately, until it expires.",
            Self::RevokeToken(_) => {
                "The token can no longer be used. Hosts that have already joined with it are not affected."
            }
            Self::Rotate(_) => {
                "Members add a new root CA, reissue their certificates, and remove the old root. Clients keep their \
                 access, and need no restart."
            }
            Self::Force(_) => {
                "The rotation skips unreachable members. They will need new certificates to rejoin the cluster."
            }
        }
    }

    fn confirm_label(&self) -> &'static str {
        match self {
            Self::Revoke { .. }
            | Self::RevokeDeclaredKey { .. }
            | Self::RevokeDeclaredApplication(_) => "Revoke",
            Self::Allow(..) => "Reinstate",
            Self::RevokeToken(_) => "Revoke",
            Self::Rotate(_) => "Rotate root CA",
            Self::Force(..) => "Force rotation",
        }
    }

    /// Returns the equivalent shell command.
    fn command(&self) -> String {
        match self {
            Self::Revoke {
                serial,
                with_renewals: true,
                ..
            } => format!("kvorum cert revoke {serial} --with-renewals"),
            Self::Revoke { serial, .. } | Self::RevokeDeclaredKey { serial, .. } => {
                format!("kvorum cert revoke {serial}")
            }
            Self::RevokeDeclaredApplication(name) => format!("kvorum cert revoke --user {name}"),
            Self::Allow(RevocationTarget::Serial(serial), _) => {
                format!("kvorum cert unrevoke {serial}")
            }
            Self::Allow(RevocationTarget::User(user), _) => {
                format!("kvorum cert unrevoke --user {user}")
            }
            Self::RevokeToken(id) => format!("kvorum token revoke {id}"),
            Self::Rotate(_) => "kvorum ca rotate".to_owned(),
            Self::Force(_) => "kvorum ca rotate --skip-unreachable".to_owned(),
        }
    }

    /// Returns the text that must be typed, if any.
    fn required_text(&self) -> Option<String> {
        match self {
            Self::Rotate(domain) | Self::Force(domain) => {
                Some(domain.chars().take(CHALLENGE_LEN).collect())
            }
            _ => None,
        }
    }

    async fn run(self) -> Result<Empty, ApiError> {
        match self {
            Self::Revoke {
                serial,
                with_renewals,
                ..
            } => revoke(RevocationTarget::Serial(serial), with_renewals).await,
            Self::RevokeDeclaredKey { serial, .. } => {
                revoke(RevocationTarget::Serial(serial), false).await
            }
            Self::RevokeDeclaredApplication(name) => {
                revoke(RevocationTarget::User(name), false).await
            }
            Self::Allow(target, _) => api::call(endpoints::Unrevoke, &target).await,
            Self::RevokeToken(id) => api::revoke_token(&id).await,
            Self::Rotate(confirm) => {
                let request = RotateCaRequest {
                    confirm,
                    ..RotateCaRequest::default()
                };
                api::call(endpoints::RotateCa, &request).await
            }
            Self::Force(confirm) => {
                let request = RotateCaRequest {
                    confirm,
                    skip_unreachable: true,
                };
                api::call(endpoints::RotateCa, &request).await
            }
        }
    }
}

async fn revoke(target: RevocationTarget, with_renewals: bool) -> Result<Empty, ApiError> {
    let request = RevokeRequest::new(target, with_renewals);
    api::call(endpoints::Revoke, &request).await
}

impl From<CaAction> for Confirmation {
    fn from(action: CaAction) -> Self {
        let title = action.title();
        let text = match &action {
            CaAction::Revoke { others, .. } if !others.is_empty() => {
                format!("{} This also revokes {}.", action.text(), others.join(", "))
            }
            _ => action.text().to_owned(),
        };
        let confirm_label = action.confirm_label();
        let command = action.command();
        let required_text = action.required_text();
        let run = move || {
            let change = action.clone().run();
            async move { change.await.map(|Empty {}| ()) }
        };

        let challenge = required_text.map(|required_text| {
            let hint = format!(
                "To confirm, type the first {CHALLENGE_LEN} characters of the trust domain: {required_text}"
            );
            (required_text, hint)
        });
        let mut confirmation = Self::new(title, text, confirm_label, command, run);
        confirmation.challenge = challenge;
        confirmation
    }
}
