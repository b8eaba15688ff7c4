//! What a member does with the files that it finds at a start.
//!
//! The decision is made twice: before any port is bound, based on which files exist, and again based on their content.
//!
//! A cluster is created on request only, never because files are missing. Whatever remains of a member either lets it
//! run, or is left as it is for the peers or an administrator to repair. A file that is merely old cannot be recognized
//! here; see `replica::log_loss`, `replica::incarnation` and `replica::fork_check` for what the peers then find.

use crate::mutants::{self, Mutant};

/// Condition of the file that names the member and its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IdentityFile {
    /// The file does not exist.
    #[default]
    Missing,
    /// The file is unreadable.
    Corrupt,
    /// A founding member, whose initial state may not be durable yet.
    Creating,
    /// A founding member that has had a state.
    Created,
    /// A member that gets its first state from its peers.
    Joined,
}

/// Condition of the state store or of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FileState {
    /// Nothing was ever stored, as far as the files show.
    #[default]
    Missing,
    /// The content is unusable. For the log, this means that even the last vote is unknown.
    Corrupt,
    /// The content is usable, or has not been read.
    Present,
}

/// What the directory of keys and certificates shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Certificates {
    /// There is no such directory.
    #[default]
    Missing,
    /// It has no certificate, as after `kvorum init`.
    Requested,
    /// A join has started to write it.
    Joining,
    /// It has a CA that no cluster has replicated yet, which is the request to create that cluster.
    Pending,
    /// It has certificates of a CA that a cluster has used.
    Cluster,
}

/// Role of a host in a declared cluster, whose hosts share one list of members and one bootstrap secret.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Declaration {
    /// The host has no such list.
    #[default]
    None,
    /// It has a list, but is the only host in it, or is not in it.
    Alone,
    /// It is one of several declared hosts, whose cluster can admit it again.
    Listed,
}

/// What a member knows before it contacts a peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)]
pub struct StartEvidence {
    /// Condition of the identity file.
    pub identity: IdentityFile,
    /// Condition of the state store.
    pub state: FileState,
    /// Condition of the log.
    pub log: FileState,
    /// True if the log lacks synced entries, and this member knows no other member to get them from.
    pub has_irrecoverable_entries: bool,
    /// Condition of the keys and certificates.
    pub certificates: Certificates,
    /// True if the files are known to be stale.
    pub is_fenced: bool,
    /// True if an earlier process has found the files unreliable, or the cluster has rejected them.
    pub is_marked_unusable: bool,
    /// True if a restore has started to write the directory.
    pub is_restoring: bool,
    /// Role of this host in a declared cluster.
    pub declaration: Declaration,
    /// True if an empty directory must not create a cluster, as when kvorum runs as a service.
    pub requires_existing: bool,
    /// True if the files or the settings name another member, and this one can connect to it.
    pub has_peers: bool,
    /// True if the settings say that the cluster exists.
    pub is_join_requested: bool,
}

/// Next step of a start. After all but `Run` and `Refuse`, the files have changed, and the member decides again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartDecision {
    /// Obtain an identity: create the cluster of the settings, or join it.
    Bootstrap,
    /// Write the first state of a new cluster.
    WriteInitialState,
    /// Run on these files.
    Run,
    /// Request a replacement under a new ID, and get the state from the peers.
    Replace,
    /// Wait for the other declared hosts, and then join or create their cluster.
    WaitForHosts,
    /// Wait until a cluster of the declared hosts admits this one, and only then set the files aside.
    SeekReadmission,
    /// Exit, and leave the files as they are.
    Refuse(Refusal),
}

/// Why a member does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// No one has requested a cluster.
    Uninitialized,
    /// A restore was interrupted. Starting would create an empty member instead of the restored one.
    InterruptedRestore,
    /// A join was interrupted, so the certificates are incomplete.
    InterruptedJoin,
    /// The member was fenced because its files are stale.
    Fenced,
    /// The certificates exist, but the data does not. Starting would serve an empty cluster that clients trust as the
    /// real one.
    OnlyCertificates,
    /// A file is corrupt or missing, and no peer has a copy.
    Corrupt,
    /// The log has lost synced entries, and no peer has a copy. Starting would reuse the revisions of those writes.
    LostEntries,
}

impl StartEvidence {
    /// Decides what a starting member does next, given the condition of its files and its settings.
    #[must_use]
    pub fn decide(&self) -> StartDecision {
        if self.is_restoring && self.identity == IdentityFile::Missing {
            return StartDecision::Refuse(Refusal::InterruptedRestore);
        }

        match self.decide_alone() {
            // The other declared hosts can admit this one again, so it needs neither its old identity nor an administrator:
            // whatever is wrong with its files, it seeks readmission.
            StartDecision::Replace | StartDecision::Refuse(_)
                if self.declaration == Declaration::Listed =>
            {
                StartDecision::SeekReadmission
            }
            decision => decision,
        }
    }

    /// Decides as if no cluster would admit this host again.
    fn decide_alone(&self) -> StartDecision {
        use {FileState as File, IdentityFile as Identity};

        if self.is_fenced {
            return StartDecision::Refuse(Refusal::Fenced);
        }
        if self.is_marked_unusable && self.has_peers {
            return StartDecision::Replace;
        }

        match (self.identity, self.state, self.log) {
            (Identity::Missing, File::Missing, File::Missing) => self.decide_without_data(),
            (Identity::Creating, File::Missing, File::Missing) => StartDecision::WriteInitialState,

            (Identity::Missing | Identity::Corrupt, _, _)
            | (Identity::Creating | Identity::Created, File::Missing, _)
            | (_, File::Corrupt, _)
            | (_, _, File::Corrupt) => {
                if self.has_peers {
                    StartDecision::Replace
                } else {
                    StartDecision::Refuse(Refusal::Corrupt)
                }
            }

            _ if self.has_irrecoverable_entries => StartDecision::Refuse(Refusal::LostEntries),
            _ => StartDecision::Run,
        }
    }

    fn decide_without_data(&self) -> StartDecision {
        let may_be_orphaned =
            !self.is_join_requested && !mutants::on(Mutant::CreatedFromCertificates);
        match self.certificates {
            Certificates::Cluster if may_be_orphaned => {
                StartDecision::Refuse(Refusal::OnlyCertificates)
            }
            Certificates::Cluster | Certificates::Pending => StartDecision::Bootstrap,
            _ if self.declaration != Declaration::None => StartDecision::WaitForHosts,
            Certificates::Joining => StartDecision::Refuse(Refusal::InterruptedJoin),
            Certificates::Missing if self.requires_existing => {
                StartDecision::Refuse(Refusal::Uninitialized)
            }
            Certificates::Missing | Certificates::Requested => StartDecision::Bootstrap,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_evidence() -> impl Iterator<Item = StartEvidence> {
        use IdentityFile::{Corrupt, Created, Creating, Joined, Missing};

        let identities = [Missing, Corrupt, Creating, Created, Joined];
        let files = [FileState::Missing, FileState::Corrupt, FileState::Present];
        let certificates = [
            Certificates::Missing,
            Certificates::Requested,
            Certificates::Joining,
            Certificates::Pending,
            Certificates::Cluster,
        ];
        (0..5 * 3 * 3 * 5 * 3 * 128).map(move |mut case: usize| {
            let mut choose = |count: usize| {
                let choice = case % count;
                case /= count;
                choice
            };
            StartEvidence {
                identity: identities[choose(5)],
                state: files[choose(3)],
                log: files[choose(3)],
                certificates: certificates[choose(5)],
                declaration: [Declaration::None, Declaration::Alone, Declaration::Listed]
                    [choose(3)],
                has_irrecoverable_entries: choose(2) == 1,
                is_fenced: choose(2) == 1,
                is_marked_unusable: choose(2) == 1,
                is_restoring: choose(2) == 1,
                requires_existing: choose(2) == 1,
                has_peers: choose(2) == 1,
                is_join_requested: choose(2) == 1,
            }
        })
    }

    #[test]
    fn every_decision_keeps_the_invariants() {
        for found in all_evidence() {
            let has_data = found.state != FileState::Missing || found.log != FileState::Missing;
            let is_corrupt = found.identity == IdentityFile::Corrupt
                || [found.state, found.log].contains(&FileState::Corrupt);
            let is_complete = found.identity != IdentityFile::Missing
                && (found.state == FileState::Present || found.identity == IdentityFile::Joined);
            let is_intact = is_complete && !is_corrupt;
            let is_empty = found.identity == IdentityFile::Missing && !has_data && !found.is_fenced;
            let was_member = found.certificates == Certificates::Cluster;
            let is_rejected = found.is_fenced || found.is_marked_unusable;

            let holds = match found.decide() {
                // One history: nothing that remains of a member becomes a new cluster, or consents to one.
                StartDecision::Bootstrap => {
                    let is_requested = match found.declaration {
                        Declaration::None => {
                            !found.requires_existing || found.certificates != Certificates::Missing
                        }
                        _ => was_member || found.certificates == Certificates::Pending,
                    };
                    is_empty
                        && is_requested
                        && !found.is_restoring
                        && (found.is_join_requested || !was_member)
                }
                StartDecision::WaitForHosts => {
                    is_empty
                        && !was_member
                        && !found.is_restoring
                        && found.declaration != Declaration::None
                }
                StartDecision::WriteInitialState => {
                    found.identity == IdentityFile::Creating && !has_data && !found.is_fenced
                }
                // No silent loss.
                StartDecision::Run => {
                    is_intact && !found.has_irrecoverable_entries && !found.is_fenced
                }
                // Automation discards no intact state.
                StartDecision::Replace => {
                    (!is_intact || found.is_marked_unusable) && found.has_peers && !found.is_fenced
                }
                StartDecision::SeekReadmission => {
                    found.declaration == Declaration::Listed
                        && (!is_intact || is_rejected || found.has_irrecoverable_entries)
                }
                // Progress: a member gives up only if neither it nor a peer can continue, and a declared host only during
                // an administrator's restore.
                StartDecision::Refuse(Refusal::InterruptedRestore) => found.is_restoring,
                StartDecision::Refuse(_) if found.declaration == Declaration::Listed => false,
                StartDecision::Refuse(Refusal::Corrupt) => !is_intact && !found.has_peers,
                StartDecision::Refuse(Refusal::LostEntries) => found.has_irrecoverable_entries,
                StartDecision::Refuse(Refusal::OnlyCertificates) => is_empty && was_member,
                StartDecision::Refuse(Refusal::Fenced) => found.is_fenced,
                StartDecision::Refuse(Refusal::Uninitialized | Refusal::InterruptedJoin) => {
                    is_empty && !was_member
                }
            };
            assert!(holds, "{:?} for {found:?}", found.decide());
        }
    }
}
