//! Changes of the cluster CA that are confirmed first.

use kvorum_console_api::{Empty, RevocationTarget};

use crate::api::{self, ApiError};
use crate::components::Confirmation;

/// Digits of the trust domain that must be typed to confirm a root CA rotation.
const TYPED: usize = 8;

/// Change to confirm.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum ConfirmAction {
    /// Revoke a certificate or user, with its displayed name and whether it is a member's.
    Revoke(RevocationTarget, String, bool),
    /// Undo a revocation.
    Allow(RevocationTarget, String),
    /// Revoke a join token.
    RevokeToken(String),
    /// Start a root CA rotation in this trust domain.
    Rotate(String),
    /// Continue the rotation without unreachable members.
    Force(String),
}

impl ConfirmAction {
    fn title(&self) -> String {
        match self {
            Self::Revoke(_, whom, _) => format!("Revoke {whom}?"),
            Self::Allow(_, whom) => format!("Accept {whom} again?"),
            Self::RevokeToken(_) => "Take the token back?".to_owned(),
            Self::Rotate(_) => "Change the root?".to_owned(),
            Self::Force(_) => "Go on without the others?".to_owned(),
        }
    }

    fn text(&self) -> &'static str {
        match self {
            Self::Revoke(_, _, true) => {
                "Every member refuses it within seconds, and the member that shows it is cut off from the cluster until \
                 it joins again with a token. Check that the others have a quorum."
            }
            Self::Revoke(_, _, false) => {
                "Every member refuses it within seconds. Connections that show it end, watches on them too."
            }
            Self::Allow(..) => "Whoever has it can connect again at once, until it expires.",
            Self::RevokeToken(_) => {
                "Whoever holds it cannot join with it any more. A machine that joined with it stays."
            }
            Self::Rotate(_) => {
                "Members learn to trust a new root, get certificates of it, and drop the old one when no certificate in \
                 use ends in it. Nothing stops meanwhile. The old root stays while a valid client certificate needs it."
            }
            Self::Force(_) => {
                "The change goes on without members that cannot be reached now, and the grace period ends. Such a member \
                 needs a new certificate when it is back, and so does every client that is listed."
            }
        }
    }

    fn yes(&self) -> &'static str {
        match self {
            Self::Revoke(..) => "Revoke",
            Self::Allow(..) => "Accept again",
            Self::RevokeToken(_) => "Take it back",
            Self::Rotate(_) => "Change the root",
            Self::Force(_) => "Go on without them",
        }
    }

    /// Returns the equivalent shell command.
    fn command(&self) -> String {
        let of = |verb: &str, denied: &RevocationTarget| match denied {
            RevocationTarget::Serial(serial) => format!("kvorum cert {verb} {serial}"),
            RevocationTarget::User(user) => format!("kvorum cert {verb} --user {user}"),
        };
        match self {
            Self::Revoke(denied, ..) => of("revoke", denied),
            Self::Allow(denied, _) => of("unrevoke", denied),
            Self::RevokeToken(id) => format!("kvorum token revoke {id}"),
            Self::Rotate(_) => "kvorum ca rotate".to_owned(),
            Self::Force(_) => "kvorum ca rotate --force".to_owned(),
        }
    }

    /// Returns the text that must be typed, if any.
    fn word(&self) -> Option<String> {
        match self {
            Self::Rotate(domain) | Self::Force(domain) => {
                Some(domain.chars().take(TYPED).collect())
            }
            _ => None,
        }
    }

    async fn run(self) -> Result<Empty, ApiError> {
        match self {
            Self::Revoke(denied, ..) => api::revoke(&denied).await,
            Self::Allow(denied, _) => api::allow(&denied).await,
            Self::RevokeToken(id) => api::revoke_token(&id).await,
            Self::Rotate(domain) => api::rotate(&domain, false).await,
            Self::Force(domain) => api::rotate(&domain, true).await,
        }
    }
}

impl From<ConfirmAction> for Confirmation {
    fn from(action: ConfirmAction) -> Self {
        let title = action.title();
        let text = action.text().to_owned();
        let yes = action.yes();
        let command = action.command();
        let word = action.word();
        let run = move || {
            let change = action.clone().run();
            async move { change.await.map(|Empty {}| ()) }
        };

        let typed = word.map(|word| {
            let hint = format!("The first {TYPED} digits of this cluster's trust domain: {word}");
            (word, hint)
        });
        let mut question = Self::new(title, text, (yes, command), run);
        question.typed = typed;
        question
    }
}
