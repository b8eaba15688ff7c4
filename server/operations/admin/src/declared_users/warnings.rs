//! Texts about the sections of this member's file that do not have the effect that they declare.

use std::collections::BTreeMap;

use kvorum_core::MemberId;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::{CaState, declared_serial};
use kvorum_core::declared_users::{Denial, Grants, describe};
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{DeclaredFile, DeclaredKey, UserSection};

use crate::process::DeclaredUser;

/// Maximum number of users in a warning.
const NAMED_MAX: usize = 3;

/// Describes the users whose keys have no access, unless the reason is another member's file.
pub(super) fn describe_denials(
    users: &[DeclaredUser],
    ca: &CaState,
    auth: &AuthStore,
) -> Option<String> {
    let grants = Grants::new(ca, auth);
    let describe_user = |DeclaredUser { section, source }: &DeclaredUser| {
        let key = ca.declared_key(section)?;
        let name = &key.user;
        let reason = match grants.decide(key).err()? {
            Denial::Removed | Denial::Conflict => return None,
            Denial::Revoked => describe_revocation(key, ca),
            Denial::Outdated => "this file is from before its rights were changed. Install the current file; to give it these \
                 rights, delete the section, reload, and add it again"
                .to_owned(),
            Denial::NameInUse => format!(
                "a user, certificate or token of that name was created otherwise. Choose another name, or first run `kvorum \
                 user delete {name}`"
            ),
            Denial::KeyInUse => "its key has a certificate of this cluster. Generate a new one with `kvorum admin keygen`"
                .to_owned(),
        };
        Some(format!(
            "The user {name} ({source}) has no access, because {reason}."
        ))
    };
    join(users.iter().filter_map(describe_user))
}

fn describe_revocation(key: &DeclaredKey, ca: &CaState) -> String {
    let subject = if ca.is_user_revoked(&key.user) {
        format!("--user {}", key.user)
    } else {
        format!("{:x}", declared_serial(&key.sha256))
    };
    format!("it is revoked. Delete the section, or run `kvorum cert unrevoke {subject}`")
}

/// Describes the users that the file of another member lacks or declares differently, or that were removed. For feature level 4.
pub(super) fn describe_differences(
    users: &[DeclaredUser],
    ca: &CaState,
    members: &[Member],
) -> Option<String> {
    let differences = join(
        users
            .iter()
            .filter_map(|user| difference(user, ca, members)),
    )?;
    Some(format!(
        "{differences} Give all hosts the same file, and reload the service."
    ))
}

fn difference(user: &DeclaredUser, ca: &CaState, members: &[Member]) -> Option<String> {
    let DeclaredUser { section, source } = user;
    let key = ca.declared_key(section)?;
    let subject = format!("The user {} ({source})", key.user);

    if ca.is_section_removed(key) {
        let lost = members
            .iter()
            .filter(|member| key.lost_by.contains(&member.id));
        let names: Vec<_> = lost.map(|member| &*member.name).collect();
        return Some(match names.first() {
            Some(first) => format!(
                "{subject} has no access, because the section was deleted on {}; adding it again on {first} undoes that.",
                names.join(", ")
            ),
            None => format!(
                "{subject} has no access, because the section was deleted earlier; to undo that, delete it here, reload, and \
                 add it again."
            ),
        });
    }

    let mut hosts_by_difference: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for member in members {
        // A member that is still joining has not reported its file.
        let file = ca.declared_files.get(&MemberId(member.id));
        if let Some(difference) = file.and_then(|file| difference_in(file, section)) {
            let hosts = hosts_by_difference.entry(difference).or_default();
            hosts.push(&member.name);
        }
    }
    let others: Vec<_> = hosts_by_difference
        .into_iter()
        .map(|(difference, hosts)| format!("{difference} on {}", hosts.join(", ")))
        .collect();

    let effect = key
        .granted
        .as_ref()
        .map_or("no access".to_owned(), describe);
    (!others.is_empty())
        .then(|| format!("{subject} {}. It now has {effect}.", others.join(", and ")))
}

/// Describes how another member's file differs from a section.
fn difference_in(file: &DeclaredFile, own: &UserSection) -> Option<String> {
    let mut sections = file.sections.iter();
    let other = sections.find(|other| other.user == own.user || other.sha256 == own.sha256);

    Some(match other {
        None => "is missing".to_owned(),
        Some(other) if other == own => return None,
        Some(other) if other.user != own.user => format!("is named {}", other.user),
        Some(other) if other.sha256 != own.sha256 => "has another key".to_owned(),
        Some(other) => format!("has {}", describe(other.access.as_ref()?)),
    })
}

fn join(sentences: impl Iterator<Item = String>) -> Option<String> {
    let mut sentences: Vec<_> = sentences.collect();
    if sentences.len() > NAMED_MAX {
        let more = sentences.len() - NAMED_MAX;
        sentences.truncate(NAMED_MAX);
        sentences.push(format!("{more} more of the users are affected."));
    }

    (!sentences.is_empty()).then(|| sentences.join(" "))
}
