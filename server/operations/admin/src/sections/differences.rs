//! Describes the sections that some member's file does not have as they are in effect.

use std::collections::BTreeMap;

use kvorum_core::MemberId;
use kvorum_core::ca::{CaState, Ending, SectionId, is_same_section, section_in};
use kvorum_core::declared_users;
use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{Section, SectionKind};

/// Maximum number of sections in a warning.
const NAMED_MAX: usize = 3;
/// Number of bytes by which a warning tells two keys, or two versions of a channel, apart.
const SHOWN_KEY_BYTES: usize = 4;

/// A member that has reported its file, and its version of a section.
type Version<'a> = (&'a Member, Option<&'a Section>);

/// Returns the differences that the member `own` warns of. One member warns of each, preferably one whose file differs.
pub(super) fn describe(
    ca: &CaState,
    members: &[Member],
    unreachable: &[MemberId],
    own: MemberId,
) -> Option<String> {
    let mut sentences = Vec::new();
    for id in ca.section_ids() {
        let versions = Vec::from_iter(members.iter().filter_map(|member| {
            let file = ca.section_file(MemberId(member.id))?;
            Some((member, section_in(file, &id)))
        }));
        let (same, differing): (Vec<Version<'_>>, Vec<Version<'_>>) = versions
            .iter()
            .partition(|(_, section)| is_same_section(*section, ca.section(&id)));

        let mut candidates = differing
            .iter()
            .chain(&same)
            .map(|(member, _)| MemberId(member.id));
        if !differing.is_empty() && candidates.find(|id| !unreachable.contains(id)) == Some(own) {
            sentences.push(describe_section(ca, &id, &same, &differing));
        }
    }

    if sentences.len() > NAMED_MAX {
        let more = sentences.split_off(NAMED_MAX).len();
        sentences.push(format!("{more} more of the sections differ."));
    }
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

fn describe_section(
    ca: &CaState,
    id: &SectionId,
    same: &[Version<'_>],
    differing: &[Version<'_>],
) -> String {
    let table = match id.0 {
        SectionKind::User => "users",
        SectionKind::Application => "applications",
        SectionKind::Channel => "notifications",
    };
    let effect = match ca.section(id) {
        Some(section) => format!("is in effect with {}", content(section)),
        None => "is not in effect".to_owned(),
    };
    let like = match (same, ca.section(id)) {
        ([], _) => String::new(),
        (_, Some(_)) => format!(", as on {}", names(same)),
        (_, None) => format!(", and is missing on {}", names(same)),
    };

    let mut hosts_by_version: BTreeMap<String, Vec<Version<'_>>> = BTreeMap::new();
    for version in differing {
        let text = version.1.map_or_else(
            || "it is missing".to_owned(),
            |section| format!("it has {}{}", content(section), history(ca, section)),
        );
        hosts_by_version.entry(text).or_default().push(*version);
    }
    let others = hosts_by_version
        .iter()
        .map(|(text, hosts)| format!("On {}, {text}.", names(hosts)));

    let advice = match (same, differing[0].1) {
        ([], Some(_)) => {
            "To put that into effect, delete the section on one host, reload the service, add it again, and reload."
        }
        ([], None) => {
            "To remove it, add the section on one host, reload the service, delete it again, and reload."
        }
        _ => "Give all hosts the same file, and reload the service.",
    };
    format!(
        "[{table}.{}] {effect}{like}. {} {advice}",
        id.1,
        Vec::from_iter(others).join(" ")
    )
}

fn content(section: &Section) -> String {
    let rights = declared_users::describe(&section.access.clone().unwrap_or_default());
    let key = section.key.slice(..section.key.len().min(SHOWN_KEY_BYTES));
    match section.kind() {
        SectionKind::User => format!("{rights} for the key sha256:{key:x}…"),
        SectionKind::Application => rights,
        SectionKind::Channel => format!("the settings and credentials whose checksum is {key:x}"),
    }
}

fn history(ca: &CaState, section: &Section) -> &'static str {
    match ca.ending_of(section) {
        Some(Ending::Edit) => ", which an edit has ended",
        Some(Ending::Agreement) => ", which returns once every declared host has it",
        None => "",
    }
}

fn names(versions: &[Version<'_>]) -> String {
    let mut names = Vec::from_iter(versions.iter().map(|(member, _)| member.name.as_str()));
    names.sort_unstable();
    names.join(", ")
}
