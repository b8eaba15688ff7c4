//! Tests of the simulator itself: equal seeds must give equal runs, and the mutants must be detected.

use std::ops::Range;
use std::process::Command;

use kvorum_sim::{Mutant, Profile, SimRequest, SimResult, run};
use kvorum_test_support::{scaled, seed, seeds};

fn params(seed: u64, ops: u64, profile: Profile) -> SimRequest {
    SimRequest {
        seed,
        ops,
        profile,
        mutant: None,
    }
}

#[test]
#[ignore = "slow tier"]
fn same_seed_gives_same_run() {
    for (_, profile) in Profile::ALL {
        // Every fourth seed has an arbiter.
        for seed in seeds(1).map(|seed| 4 * seed) {
            let first = run(params(seed, 600, profile), false);
            let second = run(params(seed, 600, profile), false);
            assert_eq!(
                (first.hash, first.violation),
                (second.hash, second.violation),
                "{} seed {seed}",
                profile.name()
            );
        }
    }
}

#[test]
fn different_seeds_give_different_runs() {
    let first = run(params(1, 300, Profile::Swarm), false);
    let second = run(params(2, 300, Profile::Swarm), false);
    assert_ne!(first.hash, second.hash);
}

/// The founder with the oldest build is down during the first election.
#[test]
fn initial_level_does_not_count_as_an_increase() {
    let result = run(params(5_118_141_604, 1_000, Profile::Upgrades), false);
    assert_eq!(result.violation, None);
}

#[test]
fn no_violations_without_mutant() {
    for (_, profile) in Profile::ALL {
        // raft 0.7 is not safe under duplicated messages, which is why the transport never duplicates any.
        if profile == Profile::Duplicates {
            continue;
        }
        for seed in seeds(3) {
            let SimResult { violation, .. } = run(params(seed, 1_000, profile), false);
            assert_eq!(violation, None, "{} seed {seed}", profile.name());
        }
    }
}

#[test]
#[ignore = "slow tier: long"]
fn formation_is_safe_and_its_mutants_are_found() {
    let first_violation = |mutant, mut seeds: Range<u64>| {
        seeds.find_map(|seed| {
            let request = SimRequest {
                mutant,
                ..params(seed, 3_000, Profile::Formation)
            };
            Some((seed, run(request, false).violation?))
        })
    };

    assert_eq!(first_violation(None, seeds(500)), None);
    for mutant in Mutant::FORMATION
        .into_iter()
        .chain([Mutant::ReplacedWhileConnected])
    {
        let found = first_violation(Some(mutant), 1..5_001);
        eprintln!("{}: {found:?}", mutant.name());
        assert!(found.is_some(), "{} was not found", mutant.name());
    }
}

/// The step `seeds` gives every run other seeds. A failure prints the command that reproduces it.
#[test]
#[ignore = "slow tier"]
fn no_violations_with_fresh_seeds() {
    for profile in [
        Profile::Logs,
        Profile::Reverts,
        Profile::Files,
        Profile::Members,
        Profile::Partitions,
    ] {
        for seed in seeds(3) {
            let SimResult { violation, .. } = run(params(seed, 1_000, profile), false);
            let command = format!(
                "cargo xtask sim --seed {seed} --ops 1000 --profile {}",
                profile.name()
            );
            assert_eq!(violation, None, "{command}");
        }
    }
}

/// Every fourth seed has an arbiter.
#[test]
#[ignore = "slow tier"]
fn no_violations_with_arbiter() {
    let profiles = Profile::ALL.into_iter().map(|(_, profile)| profile);
    for profile in profiles.filter(|profile| *profile != Profile::Duplicates) {
        for seed in seeds(2).map(|seed| 4 * seed) {
            let SimResult { violation, .. } = run(params(seed, 1_000, profile), false);
            assert_eq!(violation, None, "{} seed {seed}", profile.name());
        }
    }
}

/// Only the test level makes this possible, because a release supports a single level.
#[test]
#[ignore = "slow tier: long"]
fn upgrades_raise_the_level_and_stop_outdated_builds() {
    let found = (1..=20).any(|seed| {
        let stats = run(params(seed, 1_000, Profile::Upgrades), false).stats;
        stats.level_increases > 0 && stats.unsupported > 0
    });
    assert!(found);
}

/// Runs the binary, because it survives a seed in which redb panics twice.
#[test]
#[ignore = "slow tier"]
fn long_runs_have_no_violations() {
    let mut simulator = Command::new(env!("CARGO_BIN_EXE_kvorum-sim"));
    simulator.args(["--ops", "10000", "--seeds", &scaled(100).to_string()]);
    simulator.args(["--from", &seed().to_string()]);
    assert!(simulator.status().expect("the simulator starts").success());
}

/// Runs seeds until the mutant is detected, and prints the seed that detected it.
fn assert_detected(mutant: Mutant, profile: Profile, ops: u64, seeds: u64) {
    assert_detected_from(1, mutant, profile, ops, seeds);
}

/// Starts the search at `first`, the seed that last detected the mutant.
fn assert_detected_from(first: u64, mutant: Mutant, profile: Profile, ops: u64, seeds: u64) {
    for seed in first..first + seeds {
        let params = SimRequest {
            mutant: Some(mutant),
            ..params(seed, ops, profile)
        };
        if let Some(violation) = run(params, false).violation {
            let text: String = violation.to_string().chars().take(200).collect();
            eprintln!("{} found by seed {seed}: {text}", mutant.name());
            return;
        }
    }
    panic!("{} was not found by {seeds} seeds", mutant.name());
}

#[test]
fn detects_reply_before_sync() {
    assert_detected(Mutant::ReplyBeforeSync, Profile::Disks, 2_000, 20);
}

/// It takes no crash to find this, because every vote is checked when it is sent.
#[test]
fn detects_vote_before_sync() {
    assert_detected(Mutant::VoteBeforeSync, Profile::Calm, 200, 5);
}

#[test]
fn detects_abandoned_election() {
    assert_detected_from(30, Mutant::AbandonedElection, Profile::Calm, 100, 200);
}

#[test]
fn detects_local_read() {
    assert_detected(Mutant::LocalRead, Profile::Partitions, 2_000, 10);
}

#[test]
fn detects_duplicated_proposal() {
    assert_detected_from(
        3,
        Mutant::DuplicatedProposal,
        Profile::Partitions,
        2_000,
        10,
    );
}

/// Shows if a paused leader gets a read request after another member has become the leader, but before it learns of
/// that. The search starts at the last seed that did.
#[test]
fn detects_reused_read_context() {
    assert_detected_from(42, Mutant::ReusedReadContext, Profile::Pauses, 2_000, 40);
}

#[test]
fn detects_lost_hard_state() {
    assert_detected(Mutant::LostHardState, Profile::Disks, 2_000, 20);
}

#[test]
fn detects_event_after_progress() {
    assert_detected_from(4, Mutant::EventAfterProgress, Profile::Calm, 2_000, 20);
}

#[test]
fn detects_stale_checkpoint() {
    assert_detected_from(31, Mutant::StaleCheckpoint, Profile::Leases, 2_000, 200);
}

/// The search starts at the last seed that showed it.
#[test]
fn detects_skipped_unknown_command() {
    assert_detected_from(
        70,
        Mutant::SkippedUnknownCommand,
        Profile::Upgrades,
        2_000,
        200,
    );
}

#[test]
fn detects_trusted_torn_tail() {
    assert_detected_from(9, Mutant::TrustedTornTail, Profile::Logs, 2_000, 200);
}

/// Only one seed in a few hundred shows it, so the search starts at the last one that did.
#[test]
fn detects_forgotten_members() {
    assert_detected_from(325, Mutant::ForgottenMembers, Profile::Growth, 1_000, 2_000);
}

#[test]
fn detects_unchecked_fork() {
    assert_detected(Mutant::UncheckedFork, Profile::Reverts, 2_000, 200);
}

#[test]
fn detects_cluster_created_from_certificates() {
    assert_detected_from(
        8,
        Mutant::CreatedFromCertificates,
        Profile::Files,
        2_000,
        200,
    );
}

#[test]
fn detects_replacement_of_connected_member() {
    assert_detected(Mutant::ReplacedWhileConnected, Profile::Copies, 2_000, 50);
}

#[test]
fn detects_stalled_leader() {
    assert_detected_from(6, Mutant::StalledLeaderStays, Profile::Calm, 200, 20);
}
