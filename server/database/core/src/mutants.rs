//! Deliberate bugs that the simulator must find. Available with the feature `mutants`, one at a time.
//!
//! Without the feature, `on` is a constant and the checks are optimized away. The same holds without debug assertions,
//! because `cargo build --release` also builds the simulator, and cargo then enables its features for the server too.

/// Deliberate bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// Entries count as durable before they are written.
    ReplyBeforeSync,
    /// A vote is sent before it is written.
    VoteBeforeSync,
    /// Linearizable reads are served without ReadIndex.
    LocalRead,
    /// A command that is in the log twice is applied twice.
    DuplicatedProposal,
    /// A repeated ReadIndex request reuses its old context.
    ReusedReadContext,
    /// Changes of term and vote are not written.
    LostHardState,
    /// A progress notification overtakes events.
    EventAfterProgress,
    /// The applied index advances before the effects of the entry are visible. (etcd #13766)
    AppliedAhead,
    /// A watcher that becomes unsynced restarts at its initial revision. (etcd #15271)
    OldMinimum,
    /// A watcher behind a compaction continues with the remaining history. (etcd #17529)
    SilentCompaction,
    /// A compaction at the revision of a tombstone removes the tombstone. (etcd #18089)
    CompactedDelete,
    /// Members without a waiting client skip the ranges of a transaction and their checks. (etcd #18667)
    UncheckedRange,
    /// Permissions of nested transactions are not checked. (etcd CVE-2026-33343)
    NestedTxnUnchecked,
    /// `prev_kv` does not require read permission. (etcd CVE-2026-44283)
    PrevKvUnchecked,
    /// A key can be attached to any lease without permission for the lease. (etcd CVE-2026-44283)
    LeaseAttachUnchecked,
    /// A leader renews a lease without confirming its leadership.
    UnconfirmedRenewal,
    /// A renewal ignores a checkpoint that is proposed and not yet applied.
    StaleCheckpoint,
    /// An entry of a later version is skipped.
    SkippedUnknownCommand,
    /// A member whose last log frame is invalid votes as if that frame had never been acknowledged.
    TrustedTornTail,
    /// A member ignores that a peer has a later membership of another history.
    UncheckedFork,
    /// A leader that cannot commit keeps its leadership.
    StalledLeaderStays,
    /// Every election gets the same time, however many have ended without a leader.
    AbandonedElection,
    /// A directory that has only the certificates of a member becomes a new cluster.
    CreatedFromCertificates,
    /// The request of a corrupt copy replaces the running original.
    ReplacedWhileConnected,
    /// A member that has lost entries takes its configuration for complete.
    ForgottenMembers,
    /// A member that has lost entries waits for the votes of learners and removed members.
    WaitsForNonVoters,
    /// Empty hosts create a cluster as soon as a majority of the list is reachable.
    CreatedByMajority,
    /// A host still agrees to a new cluster while its request to join another is in flight.
    ConsentKeptWhileJoining,
    /// Every empty host may create the cluster.
    CreatedByAnyHost,
    /// A cluster is created although a host has the certificates or backups of an earlier one.
    CreatedDespiteEvidence,
    /// The creator of a cluster serves clients before a majority of the list has joined.
    ServedWhileForming,
    /// A host joins again after an administrator has removed its member.
    RemovedNameAdmitted,
}

#[cfg(feature = "mutants")]
mod selected {
    use super::Mutant;
    use std::cell::Cell;

    thread_local! {
        static SELECTED: Cell<Option<Mutant>> = const { Cell::new(None) };
    }

    impl Mutant {
        /// Mutants of a running cluster.
        pub const ALL: [Self; 26] = [
            Self::ReplyBeforeSync,
            Self::VoteBeforeSync,
            Self::LocalRead,
            Self::DuplicatedProposal,
            Self::ReusedReadContext,
            Self::LostHardState,
            Self::EventAfterProgress,
            Self::AppliedAhead,
            Self::OldMinimum,
            Self::SilentCompaction,
            Self::CompactedDelete,
            Self::UncheckedRange,
            Self::NestedTxnUnchecked,
            Self::PrevKvUnchecked,
            Self::LeaseAttachUnchecked,
            Self::UnconfirmedRenewal,
            Self::StaleCheckpoint,
            Self::SkippedUnknownCommand,
            Self::TrustedTornTail,
            Self::UncheckedFork,
            Self::StalledLeaderStays,
            Self::AbandonedElection,
            Self::CreatedFromCertificates,
            Self::ReplacedWhileConnected,
            Self::ForgottenMembers,
            Self::WaitsForNonVoters,
        ];

        /// Mutants of the formation of a cluster.
        pub const FORMATION: [Self; 6] = [
            Self::CreatedByMajority,
            Self::ConsentKeptWhileJoining,
            Self::CreatedByAnyHost,
            Self::CreatedDespiteEvidence,
            Self::ServedWhileForming,
            Self::RemovedNameAdmitted,
        ];

        /// Returns the name used on command lines.
        #[must_use]
        pub fn name(self) -> &'static str {
            match self {
                Self::ReplyBeforeSync => "reply-before-sync",
                Self::VoteBeforeSync => "vote-before-sync",
                Self::LocalRead => "local-read",
                Self::DuplicatedProposal => "duplicated-proposal",
                Self::ReusedReadContext => "reused-read-context",
                Self::LostHardState => "lost-hard-state",
                Self::EventAfterProgress => "event-after-progress",
                Self::AppliedAhead => "applied-ahead",
                Self::OldMinimum => "old-minimum",
                Self::SilentCompaction => "silent-compaction",
                Self::CompactedDelete => "compacted-delete",
                Self::UncheckedRange => "unchecked-range",
                Self::NestedTxnUnchecked => "nested-txn-unchecked",
                Self::PrevKvUnchecked => "prev-kv-unchecked",
                Self::LeaseAttachUnchecked => "lease-attach-unchecked",
                Self::UnconfirmedRenewal => "unconfirmed-renewal",
                Self::StaleCheckpoint => "stale-checkpoint",
                Self::SkippedUnknownCommand => "skipped-unknown-command",
                Self::TrustedTornTail => "trusted-torn-tail",
                Self::UncheckedFork => "unchecked-fork",
                Self::StalledLeaderStays => "stalled-leader-stays",
                Self::AbandonedElection => "abandoned-election",
                Self::CreatedFromCertificates => "created-from-certificates",
                Self::ReplacedWhileConnected => "replaced-while-connected",
                Self::ForgottenMembers => "forgotten-members",
                Self::WaitsForNonVoters => "waits-for-non-voters",
                Self::CreatedByMajority => "created-by-majority",
                Self::ConsentKeptWhileJoining => "consent-kept-while-joining",
                Self::CreatedByAnyHost => "created-by-any-host",
                Self::CreatedDespiteEvidence => "created-despite-evidence",
                Self::ServedWhileForming => "served-while-forming",
                Self::RemovedNameAdmitted => "removed-name-admitted",
            }
        }
    }

    /// Whether this build contains the mutants.
    const ARE_COMPILED: bool = cfg!(debug_assertions);

    /// Selects a mutant for this thread, or none.
    ///
    /// # Panics
    /// If a mutant is selected in a build without debug assertions, where it would have no effect.
    pub fn set(mutant: Option<Mutant>) {
        assert!(
            ARE_COMPILED || mutant.is_none(),
            "a release build has no mutants; use `cargo xtask sim`"
        );
        SELECTED.with(|selected| selected.set(mutant));
    }

    /// Returns the mutant selected for this thread.
    #[must_use]
    pub fn selected() -> Option<Mutant> {
        SELECTED.with(Cell::get)
    }

    pub(crate) fn on(mutant: Mutant) -> bool {
        ARE_COMPILED && SELECTED.with(Cell::get) == Some(mutant)
    }
}

#[cfg(feature = "mutants")]
pub(crate) use selected::on;
#[cfg(feature = "mutants")]
pub use selected::{selected, set};

#[cfg(not(feature = "mutants"))]
pub(crate) const fn on(_: Mutant) -> bool {
    false
}
