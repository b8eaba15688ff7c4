//! Disks, and damage to the files of a member. Functions panic if the file system fails.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_test_support::Rng;
use kvorum_tests::cli::{output, succeeded};

/// The size of a disk that is not full. A tmpfs takes only the memory that it uses.
const DISK_BYTES: u64 = 8 << 30;

const BLOCK: usize = 4096;

fn execute(command: &mut Command) -> String {
    succeeded(&output(command)).unwrap_or_else(|error| panic!("{command:?}: {error}"))
}

pub(crate) fn mount_disk(dir: &Path) {
    fs::create_dir_all(dir).expect("failed to create a mount point");
    let options = format!("size={DISK_BYTES},mode=755");
    execute(
        Command::new("mount")
            .args(["-t", "tmpfs", "-o", &options, "disk"])
            .arg(dir),
    );
}

pub(crate) fn unmount_disk(dir: &Path) {
    execute(Command::new("umount").arg("--lazy").arg(dir));
}

/// Takes all but `free` bytes of a disk, as another program would.
pub(crate) fn fill_disk(dir: &Path, free: u64) {
    // The size must not be below the usage, which changes meanwhile, so a file takes the last part.
    const MARGIN: u64 = 32 << 20;

    let df = |field: &str| -> u64 {
        let table = execute(Command::new("df").args(["-B1", field]).arg(dir));
        let number = table
            .split_whitespace()
            .last()
            .and_then(|word| word.parse().ok());
        number.expect("df prints a number")
    };
    resize_disk(dir, df("--output=used") + MARGIN + free);

    let filler = vec![0; df("--output=avail").saturating_sub(free) as usize];
    // This fails if the member has taken some of the space meanwhile, which fills the disk as well.
    let _ = fs::write(dir.join("filler"), filler);
}

/// Reverses [`fill_disk`].
pub(crate) fn free_disk(dir: &Path) {
    resize_disk(dir, DISK_BYTES);
    remove(&dir.join("filler"));
}

/// Changes the size of a disk from [`mount_disk`].
pub(crate) fn resize_disk(dir: &Path, bytes: u64) {
    let options = format!("remount,size={bytes}");
    execute(Command::new("mount").args(["-o", &options]).arg(dir));
}

/// Removes a file or a directory, if it exists.
pub(crate) fn remove(path: &Path) {
    execute(Command::new("rm").arg("-rf").arg(path));
}

/// Replaces `to` with a file-by-file copy of `from`.
pub(crate) fn copy(from: &Path, to: &Path) {
    remove(to);
    // A running member may delete a file during the copy, so the exit status says little.
    output(Command::new("cp").arg("-a").args([from, to]));
    assert!(to.exists(), "failed to copy {}", from.display());
}

/// Replaces `to` with `from`, if that exists.
pub(crate) fn rename(from: &Path, to: &Path) {
    if from.exists() {
        remove(to);
        fs::rename(from, to).expect("failed to rename");
    }
}

/// Returns the newest log segment with entries. A newer one may be prepared, with only a header.
pub(crate) fn last_segment(data_dir: &Path) -> PathBuf {
    let entries = fs::read_dir(data_dir.join("log")).expect("the member has a log");
    let paths = entries.flatten().map(|entry| entry.path());
    let segments =
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let written = segments.filter(|path| written_len(path) > BLOCK);
    written.max().expect("the log has a segment")
}

/// Returns the length of a file without its trailing zeros, which are preallocated space.
pub(crate) fn written_len(path: &Path) -> usize {
    let bytes = fs::read(path).expect("failed to read");
    bytes
        .iter()
        .rposition(|byte| *byte != 0)
        .map_or(0, |last| last + 1)
}

/// Flips bits in `count` bytes of a range. It skips zeros, which may be padding.
pub(crate) fn flip_bits(path: &Path, range: Range<usize>, count: usize, random: &mut Rng) {
    let bytes = fs::read(path).expect("failed to read");
    let offsets: Vec<usize> = range.filter(|offset| bytes[*offset] != 0).collect();
    for _ in 0..count {
        let offset = offsets[random.u64(..offsets.len() as u64) as usize];
        println!("          flipping a bit at {offset} of {}", path.display());
        overwrite(path, offset, &[bytes[offset] ^ (1 << random.u64(..8))]);
    }
}

/// Zeroes the last 4 to 64 KiB that were written to the log.
pub(crate) fn zero_log_tail(data_dir: &Path, random: &mut Rng) {
    let path = last_segment(data_dir);
    let end = written_len(&path);
    let start = end
        .next_multiple_of(BLOCK)
        .saturating_sub(BLOCK << random.u64(..5));
    println!("          zeroing {start}..{end} of {}", path.display());
    overwrite(&path, start, &vec![0; end - start]);
}

fn overwrite(path: &Path, offset: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(path);
    let written = file.and_then(|file| file.write_all_at(bytes, offset as u64));
    written.expect("failed to write");
}
