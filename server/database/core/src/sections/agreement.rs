//! Decides what the voters' files change without an edit.

use kvorum_proto::etcdserverpb::Member;
use kvorum_proto::kvorumpb::{Section, SectionRecord};

use crate::ca::{CaState, Ending, SectionId, covers, is_same_section, lesser_section, section_in};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// The file of one host is no agreement, also if it is the only voter, as after a restore or a recovery.
const AGREEING_MIN: usize = 2;

/// The next version of a section.
#[derive(Debug)]
pub(super) struct Decision {
    /// `None` to remove it.
    pub(super) section: Option<Section>,
    /// How the rights that it lacks end. `None` if that is on record already.
    pub(super) ending: Option<Ending>,
}

/// What the file of a voter says about one section.
struct Vote<'a> {
    voter: &'a Member,
    /// A voter that has not reported its file agrees to no change.
    has_reported: bool,
    section: Option<&'a Section>,
    declared_hosts: usize,
}

/// Returns the change of a section that is due.
pub(super) fn decide(
    ca: &CaState,
    id: &SectionId,
    members: &ClusterMembership,
    unreachable: &[u64],
) -> Option<Decision> {
    let votes = Vec::from_iter(members.voters().map(|voter| {
        let file = ca.section_file(MemberId(voter.id));
        Vote {
            voter,
            has_reported: file.is_some(),
            section: file.and_then(|file| section_in(file, id)),
            declared_hosts: file.map_or(0, |file| file.declared_hosts as usize),
        }
    }));
    let (record, current) = (ca.section_record(id), ca.section(id));

    if let Some(current) = current.filter(|current| ca.ending_of(current).is_some()) {
        return Some(after_way_back(ca, current, &votes));
    }

    let is_deleted = record.is_some_and(|record| record.is_being_deleted)
        && votes
            .iter()
            .all(|vote| vote.has_reported && vote.section.is_none());
    if is_deleted {
        return Some(Decision {
            section: None,
            ending: Some(Ending::Edit),
        });
    }

    let is_from_learner = record.is_some_and(|record| is_from_learner(ca, id, record, members));
    if votes.len() < AGREEING_MIN || ca.is_locking_out() || is_from_learner {
        return None;
    }
    let section = match shared_change(ca, current, &votes) {
        Some(shared) => Some(shared),
        None => shared_reduction(record?, &votes, unreachable)?,
    };
    Some(Decision {
        section: section.cloned(),
        ending: Some(Ending::Agreement),
    })
}

/// Returns `true` if what is in effect comes from the file of a learner, and has reached no voter yet.
fn is_from_learner(
    ca: &CaState,
    id: &SectionId,
    record: &SectionRecord,
    members: &ClusterMembership,
) -> bool {
    let has_it = |learner: &Member| {
        let own = ca
            .section_file(MemberId(learner.id))
            .and_then(|file| section_in(file, id));
        own.is_some() && is_same_section(own, record.in_effect.as_ref())
    };
    members.learners().any(has_it)
        && members
            .voters()
            .all(|voter| !record.hosts.contains(&voter.name))
}

/// Another timeline of the site has ended the version in effect. What remains is the part that a newer file has too.
fn after_way_back(ca: &CaState, current: &Section, votes: &[Vote<'_>]) -> Decision {
    let in_files = votes.iter().filter_map(|vote| vote.section);
    let mut newer = in_files.filter(|section| ca.ending_of(section).is_none());
    Decision {
        section: newer.find_map(|section| lesser_section(current, section)),
        ending: None,
    }
}

/// Returns another version that all voters have, if files can bring it.
fn shared_change<'a>(
    ca: &CaState,
    current: Option<&Section>,
    votes: &[Vote<'a>],
) -> Option<&'a Section> {
    let shared = votes.first()?.section?;
    let is_shared = |vote: &Vote<'_>| is_same_section(vote.section, Some(shared));
    if is_same_section(current, Some(shared)) || !votes.iter().all(is_shared) {
        return None;
    }

    let is_allowed = match ca.ending_of(shared) {
        None => true,
        Some(Ending::Agreement) => votes.iter().all(|vote| vote.declared_hosts <= votes.len()),
        Some(Ending::Edit) => false,
    };
    is_allowed.then_some(shared)
}

/// Returns the lesser version, or the removal, that all reachable voters share.
#[allow(
    clippy::option_option,
    reason = "the inner value is a section or its removal"
)]
fn shared_reduction<'a>(
    record: &'a SectionRecord,
    votes: &[Vote<'a>],
    unreachable: &[u64],
) -> Option<Option<&'a Section>> {
    let current = Some(record.in_effect.as_ref()?);

    // A file that never had the section has not removed it. Otherwise, the reboot of the first edited host would undo the edit.
    let is_reachable = |vote: &&Vote<'_>| !unreachable.contains(&vote.voter.id);
    let mut reachable = votes.iter().filter(is_reachable);
    let can_decide_alone = reachable.clone().count() >= AGREEING_MIN
        && reachable.all(|vote| record.hosts.contains(&vote.voter.name));
    let deciding = votes
        .iter()
        .filter(|vote| !can_decide_alone || is_reachable(vote));

    let kept = Vec::from_iter(deciding.map(|vote| {
        let is_reduction = vote.has_reported && covers(current, vote.section);
        if is_reduction { vote.section } else { current }
    }));
    let most = kept
        .iter()
        .find(|most| kept.iter().all(|other| covers(**most, *other)))?;
    (!covers(*most, current)).then_some(*most)
}
