//! A member with little memory beside one with much.

use kvorum_tests::cli::{succeeded, text};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use crate::support::single_spaced;

/// The key index of a member with this limit holds 6 MiB.
const SMALL: &str = "--memory-limit=32MiB";
const LARGE: &str = "--memory-limit=1GiB";
const KEY_BYTES: usize = 100_000;
const KEYS_OF_SMALL: usize = (6 << 20) / KEY_BYTES;

fn put(member: &Member, number: usize) -> Result<String, String> {
    let key = format!("/{number:04}{}", "k".repeat(KEY_BYTES));
    succeeded(&member.run_cli(&["put", &key, "v"]))
}

#[track_caller]
fn wait_status(member: &Member, part: &str) {
    until(|| {
        let status = single_spaced(&text(&member.run_cli(&["status"])));
        status.contains(part).then_some(()).ok_or(status)
    });
}

#[test]
#[ignore = "slow tier"]
fn keys_grow_only_as_far_as_the_smallest_voter_holds_them() {
    let dir = TestDir::new("small-voter");
    let members = [("large", LARGE), ("small", SMALL)];
    let cluster =
        Cluster::joined(members.map(|(name, limit)| Member::with_ca(&dir, name).flag(limit)));
    let large = &cluster.members[0];

    // The warning shows that the small member's report has arrived.
    let filled = KEYS_OF_SMALL * 9 / 10;
    for number in 0..filled {
        put(large, number).expect("fits");
    }
    until(|| {
        let line = large.log().lines().any(|line| line.contains("small uses"));
        line.then_some(()).ok_or("no warning")
    });

    let rejected = (filled..KEYS_OF_SMALL + 3).find_map(|number| put(large, number).err());
    assert!(rejected.is_some_and(|error| error.contains("space exceeded")));
    wait_status(large, "raise memory-limit on small");
    put(large, 9999).expect_err("a voter that is full still limits the keys");
}

#[test]
#[ignore = "slow tier"]
fn member_that_is_too_small_stops_no_writes_and_is_not_promoted() {
    let dir = TestDir::new("small-learner");
    let large = Member::with_ca(&dir, "large").flag(LARGE).started();
    large.wait_for_ca();
    for number in 0..KEYS_OF_SMALL * 3 / 2 {
        put(&large, number).expect("fits");
    }

    let mut small = Member::with_ca(&dir, "small").flag(SMALL);
    small.join_through(&large, "member");
    small.spawn();
    wait_status(&large, "Its memory cannot hold the keys");
    wait_status(&large, "and is not promoted");
    put(&large, 9000).expect("a learner limits nothing");
    assert!(!small.log().contains("ready to serve"));

    small.set_flags([LARGE]);
    small.restart();
    wait_status(&large, "2 of 2 voters");

    small.set_flags([SMALL]);
    small.restart();
    wait_status(&large, "may run out of memory. Writes continue");
    for (member, number) in [(&large, 9001), (&small, 9002)] {
        put(member, number).expect("a voter that is too small limits nothing");
    }
}
