//! Members that count as unreachable although a host responds at their address, because authentication fails or
//! its release is outdated.
//!
//! If authentication fails, neither side can tell which of them is at fault: a spare from another site sees the same as that
//! site's last survivor.

use kvorum_admin_api::MemberStatus;
use kvorum_admin_api::health::member_label;
use kvorum_peer::{OUTDATED_ADVICE, is_outdated};

/// Why some members are rejected, and what to do.
#[derive(Debug)]
pub(crate) struct Rejection {
    /// What this member has observed, as sentences.
    pub(crate) cause: String,
    /// How to end it, as sentences.
    pub(crate) advice: String,
    /// True if the cause is a release, and not the authentication.
    pub(crate) is_outdated: bool,
}

impl Rejection {
    /// Returns `None` unless one of these members is rejected.
    pub(crate) fn among(members: &[&MemberStatus]) -> Option<Self> {
        let names = |is_affected: fn(&MemberStatus) -> bool| {
            let affected = members.iter().filter(|member| is_affected(member));
            let names: Vec<_> = affected.map(|member| member_label(member)).collect();
            (!names.is_empty()).then(|| names.join(" and "))
        };

        if let Some(names) = names(|member| member.version.as_deref().is_some_and(is_outdated)) {
            return Some(Self {
                cause: format!("The release of {names} is too old to run beside this one."),
                advice: format!("To continue, {OUTDATED_ADVICE}."),
                is_outdated: true,
            });
        }

        // This comes first: if a majority of foreign boxes got this site's secret with their data in place, the site would
        // serve that data.
        let mut advice = "If a host came from another site, even this one, stop kvorum there, move its data directory \
                          aside, and join it to this site."
            .to_owned();
        let mut causes = Vec::new();
        if let Some(names) = names(|member| member.is_untrusted) {
            causes.push(format!(
                "Connections to {names} fail because a certificate is rejected; this member's log has the error."
            ));
        }
        if let Some(names) = names(|member| member.has_other_secret) {
            causes.push(format!(
                "The bootstrap secret of {names} differs from this host's."
            ));
            advice +=
                " Then copy this site's bootstrap-secret-file to each host that has another one.";
        }

        (!causes.is_empty()).then(|| Self {
            cause: causes.join(" "),
            advice,
            is_outdated: false,
        })
    }
}
