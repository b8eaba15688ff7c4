//! What a member does with the files that it finds at a start.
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
    /// True if the log lacks synced entries, and this member knows no other.
    pub has_irrecoverable_entries: bool,
    /// True if the directory has certificates of a CA that a cluster has used.
    pub has_cluster_certificates: bool,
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
    Rebuild,
    /// Exit, and leave the files as they are.
    Refuse(Refusal),
}

/// Why a member does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It would serve an empty cluster under the certificate of the real one.
    OnlyCertificates,
    /// A file is corrupt or missing, and no peer has a copy.
    Corrupt,
    /// It would reuse the revisions of lost writes.
    LostEntries,
}

impl StartEvidence {
    /// Returns the next step.
    #[must_use]
    pub fn decide(&self) -> StartDecision {
        use {FileState as File, IdentityFile as Identity};

        let is_orphaned = self.has_cluster_certificates
            && !self.is_join_requested
            && !mutants::on(Mutant::CreatedFromCertificates);

        match (self.identity, self.state, self.log) {
            (Identity::Missing, File::Missing, File::Missing) if is_orphaned => {
                StartDecision::Refuse(Refusal::OnlyCertificates)
            }
            (Identity::Missing, File::Missing, File::Missing) => StartDecision::Bootstrap,
            (Identity::Creating, File::Missing, File::Missing) => StartDecision::WriteInitialState,

            (Identity::Missing | Identity::Corrupt, _, _)
            | (Identity::Creating | Identity::Created, File::Missing, _)
            | (_, File::Corrupt, _)
            | (_, _, File::Corrupt) => {
                if self.has_peers {
                    StartDecision::Rebuild
                } else {
                    StartDecision::Refuse(Refusal::Corrupt)
                }
            }

            _ if self.has_irrecoverable_entries => StartDecision::Refuse(Refusal::LostEntries),
            _ => StartDecision::Run,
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
        (0..5 * 3 * 3 * 16).map(move |n: usize| StartEvidence {
            identity: identities[n / 144],
            state: files[n / 48 % 3],
            log: files[n / 16 % 3],
            has_irrecoverable_entries: n & 1 != 0,
            has_cluster_certificates: n & 2 != 0,
            has_peers: n & 4 != 0,
            is_join_requested: n & 8 != 0,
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

            let holds = match found.decide() {
                // One history: nothing that remains of a member becomes a new cluster.
                StartDecision::Bootstrap => {
                    found.identity == IdentityFile::Missing
                        && !has_data
                        && (found.is_join_requested || !found.has_cluster_certificates)
                }
                StartDecision::WriteInitialState => {
                    found.identity == IdentityFile::Creating && !has_data
                }
                // No silent loss.
                StartDecision::Run => is_intact && !found.has_irrecoverable_entries,
                // Automation discards no intact state.
                StartDecision::Rebuild => !is_intact && found.has_peers,
                // Progress: a member gives up only if neither it nor a peer can continue.
                StartDecision::Refuse(Refusal::Corrupt) => !is_intact && !found.has_peers,
                StartDecision::Refuse(Refusal::LostEntries) => found.has_irrecoverable_entries,
                StartDecision::Refuse(Refusal::OnlyCertificates) => {
                    !has_data && found.has_cluster_certificates
                }
            };
            assert!(holds, "{:?} for {found:?}", found.decide());
        }
    }
}
