//! Corrupt and malicious files.

use kvorum_test_support::{scaled, seeded_rng};

use super::*;
use crate::bbolt::page::{HEADER_BYTES, PAGE_BYTES};

fn read_error(bytes: &[u8], trailer: ChecksumPolicy) -> String {
    walk(bytes, trailer)
        .expect_err("should be rejected")
        .to_string()
}

#[test]
fn describes_invalid_snapshots() {
    let valid = snapshot();
    let mut corrupt = valid.clone();
    corrupt[9000] ^= 1;
    let text = read_error(&corrupt, ChecksumPolicy::Required);
    assert!(
        text.contains("expected sha256") && text.contains("take another snapshot"),
        "{text}"
    );

    for length in [0, 31, 32, 33, 4096, valid.len() - 1, valid.len() - 32] {
        let text = read_error(&valid[..length], ChecksumPolicy::Required);
        assert!(text.contains("truncated"), "{length}: {text}");
    }

    let text = read_error(b"", ChecksumPolicy::Optional);
    assert!(text.contains("no valid meta page"), "{text}");

    let text = read_error(&[7; 8192], ChecksumPolicy::Optional);
    assert!(text.contains("not an etcd database"), "{text}");
    let text = read_error(&written(&[("other", Vec::new())]), ChecksumPolicy::Optional);
    assert!(text.contains("no bucket \"key\""), "{text}");
    assert!(walk(&valid[..valid.len() - 32], ChecksumPolicy::Optional).is_ok());
}

#[test]
fn falls_back_to_other_meta_page() {
    for (at, valid) in [(20, true), (PAGE_BYTES + 20, true)] {
        let mut bytes = snapshot();
        bytes[at] ^= 1;
        assert_eq!(
            walk(&bytes, ChecksumPolicy::Ignored).is_ok(),
            valid,
            "byte {at}"
        );
    }

    let mut bytes = snapshot();
    bytes[20] ^= 1;
    bytes[PAGE_BYTES + 20] ^= 1;
    let text = read_error(&bytes, ChecksumPolicy::Ignored);
    assert!(text.contains("unsupported format version"), "{text}");
}

/// Returns a tree with two levels, and the offset of its branch page.
fn tree() -> (Vec<u8>, usize) {
    let bytes = written(&[("b", numbered(3, |_| 4000))]);
    (bytes, 5 * PAGE_BYTES)
}

#[test]
fn rejects_cycles_and_shared_pages() {
    let child = |index: usize| HEADER_BYTES + index * 16 + 8;
    for (target, expected) in [
        (5u64, "page 5 is referenced twice"),
        (3, "page 3 is referenced twice"),
        (6, "page 6 is referenced twice"),
        (1, "page 1 is referenced but out of range"),
        (7, "page 7 is referenced but out of range"),
        (u64::MAX, "is referenced but out of range"),
    ] {
        let (mut bytes, branch) = tree();
        let at = branch + child(2);
        bytes[at..at + 8].copy_from_slice(&target.to_le_bytes());
        let text = read(&bytes).expect_err("should be rejected").to_string();
        assert!(text.contains(expected), "{target}: {text}");
    }
}

#[test]
fn rejects_invalid_lengths_before_allocating() {
    for (at, value, expected) in [
        (
            12,
            [0xff, 0xff, 0xff, 0x7f],
            "extends past the end of the file",
        ),
        (
            HEADER_BYTES + 8,
            [0xff, 0xff, 0xff, 0xff],
            "out-of-bounds element 0",
        ),
        (
            HEADER_BYTES + 12,
            [0xff, 0xff, 0xff, 0xff],
            "out-of-bounds element 0",
        ),
        (HEADER_BYTES + 4, [0, 0, 0, 0], "out-of-bounds element 0"),
        (8, [4, 0, 1, 0], "neither branch nor leaf"),
    ] {
        let (mut bytes, _) = tree();
        let at = 2 * PAGE_BYTES + at;
        bytes[at..at + 4].copy_from_slice(&value);
        let text = read(&bytes).expect_err("should be rejected").to_string();
        assert!(text.contains(expected) && text.contains("page 2"), "{text}");
    }
}

#[test]
fn rejects_unordered_keys() {
    let mut bytes = written(&[("b", numbered(3, |_| 0))]);
    let key = 2 * PAGE_BYTES + HEADER_BYTES + 3 * 16;
    bytes[key + 4..key + 8].copy_from_slice(&9u32.to_be_bytes());
    let text = read(&bytes).expect_err("should be rejected").to_string();
    assert!(
        text.contains("page 2 has keys that are out of order"),
        "{text}"
    );
}

#[test]
fn rejects_invalid_entries() {
    let revision =
        |main: u8, mark: u8| [0, 0, 0, 0, 0, 0, 0, main, mark, 0, 0, 0, 0, 0, 0, 0, 0].to_vec();
    let pair = |revision| kv("k", revision, b"v").encode_to_vec();
    for (bucket, key, value, expected) in [
        ("key", revision(2, b'-'), pair(2), "is not a revision"),
        ("key", revision(0, b'_'), pair(0), "is not a revision"),
        ("key", revision(3, b'_'), pair(2), "mismatched mod revision"),
        (
            "key",
            revision(2, b'_'),
            b"\xff".to_vec(),
            "cannot be decoded",
        ),
        (
            "key",
            revision(2, b'_'),
            kv("", 2, b"").encode_to_vec(),
            "has an empty key",
        ),
        ("lease", vec![0; 8], Vec::new(), "mismatched lease ID"),
        (
            "meta",
            b"term".to_vec(),
            vec![1],
            "is not an 8-byte integer",
        ),
        (
            "meta",
            b"confState".to_vec(),
            b"{".to_vec(),
            "is not valid JSON",
        ),
        ("members", b"xyz".to_vec(), b"{}".to_vec(), "member ID"),
    ] {
        let names = ["key", "lease", "members", "meta"];
        let buckets = names.map(|name| {
            let is_target = name == bucket;
            (
                name,
                if is_target {
                    vec![(key.clone(), value.clone())]
                } else {
                    Vec::new()
                },
            )
        });
        let text = read_error(&written(&buckets), ChecksumPolicy::Optional);
        assert!(text.contains(expected), "{text}");
        assert!(text.contains(&format!("in bucket \"{bucket}\"")), "{text}");
    }
}

#[test]
fn reader_never_panics_on_corrupt_input() {
    let valid = snapshot();
    let many = written(&[
        ("key", numbered(2000, |n| n as usize % 50)),
        ("meta", Vec::new()),
    ]);
    let mut rng = seeded_rng();
    let mut below = |bound: usize| rng.usize(..bound.max(1));
    let mut outcomes = [0; 2];

    for round in 0..scaled(8000) {
        let mut bytes = if round % 4 == 0 {
            many.clone()
        } else {
            valid.clone()
        };

        for _ in 0..=below(3) {
            // Page headers contain the structure, so corrupt them more often than the rest.
            let page = below(bytes.len() / PAGE_BYTES);
            let at = match below(3) {
                0 => below(bytes.len()),
                _ => page * PAGE_BYTES + below(100),
            };
            bytes[at] = match below(3) {
                0 => 0xff,
                1 => bytes[at] ^ (1 << below(8)),
                _ => u8::try_from(below(256)).expect("a byte"),
            };
        }

        if below(10) == 0 {
            bytes.truncate(below(bytes.len()));
        }
        outcomes[usize::from(walk(&bytes, ChecksumPolicy::Ignored).is_ok())] += 1;

        // Changes in buckets that etcd does not have may be accepted, but must not cause a panic.
        let _ = read(&bytes);
    }

    assert!(
        outcomes.iter().all(|count| *count > scaled(500)),
        "{outcomes:?}"
    );
}
