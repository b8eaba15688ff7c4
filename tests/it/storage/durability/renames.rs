//! Checks that a process makes the files that it renames or creates durable.
//!
//! - A file is synced between its last write and its rename. Otherwise a power failure leaves the new name with missing
//!   content.
//! - After a rename, the thread syncs the directory before it writes to anything else or exits, because any such write
//!   may report the rename as done.
//! - If a thread creates a file and syncs it, that is wasted unless the directory is synced too.

use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

use super::strace::Call;

/// Returns the new paths of all renamed files, or the first violation.
pub(super) fn check(calls: &[Call]) -> Result<BTreeSet<PathBuf>, String> {
    let mut state = Unsynced::default();
    let mut renamed = BTreeSet::new();
    for call in calls.iter().filter(|call| call.result >= 0) {
        state
            .apply(call)
            .map_err(|error| format!("line {}: {error}", call.ended + 1))?;
        if call.name.starts_with("rename") {
            renamed.insert(call.paths[1].clone());
        }
    }

    Ok(renamed)
}

/// What a power failure could still undo.
#[derive(Default)]
struct Unsynced {
    /// Files with writes since their last sync.
    contents: BTreeSet<PathBuf>,
    /// By thread, the new paths of the files that it has renamed.
    renames: HashMap<u32, BTreeSet<PathBuf>>,
    /// Created files, each with the thread that has synced its content, if one has.
    creations: HashMap<PathBuf, Option<u32>>,
}

impl Unsynced {
    fn apply(&mut self, call: &Call) -> Result<(), String> {
        let file = Path::new(&call.file);
        let renames = self.renames.entry(call.thread).or_default();

        match call.name.as_str() {
            "open" | "openat" if call.creates => {
                self.creations.insert(call.paths[0].clone(), None);
            }
            "unlink" | "unlinkat" => {
                self.contents.remove(&call.paths[0]);
                self.creations.remove(&call.paths[0]);
            }
            "rename" | "renameat" | "renameat2" => {
                let (from, to) = (&call.paths[0], &call.paths[1]);
                if self.contents.contains(from) {
                    return Err(format!("{from:?} is renamed before its content is synced"));
                }
                self.contents.remove(to);
                self.creations.remove(from);
                renames.remove(from);
                renames.insert(to.clone());
            }
            "fsync" | "fdatasync" => self.sync(file, call.thread),
            "exit" | "exit_group" => {
                let created = self
                    .creations
                    .iter()
                    .find(|(_, thread)| **thread == Some(call.thread));
                if let Some(path) = renames.first().or(created.map(|(path, _)| path)) {
                    return Err(format!("the directory of {path:?} is never synced"));
                }
            }
            // tokio's signal handler wakes the runtime in this way, on whichever thread the signal interrupts.
            "sendto" if call.file.starts_with("UNIX-STREAM") && call.result == 1 => {}
            "write" | "writev" | "pwrite64" | "pwritev" | "pwritev2" | "sendto" | "sendmsg" => {
                // A recycled log segment gets its new header between two renames.
                if let Some(path) = renames.iter().find(|path| *path != file) {
                    return Err(format!(
                        "{file:?} is written before the directory of {path:?} is synced"
                    ));
                }
                if !call.synchronous {
                    self.contents.insert(file.to_owned());
                }
            }
            _ => {}
        }

        Ok(())
    }

    /// Records the sync of a file or a directory.
    fn sync(&mut self, synced: &Path, thread: u32) {
        self.contents.remove(synced);
        if let Some(synced_by) = self.creations.get_mut(synced) {
            *synced_by = Some(thread);
        }

        let is_elsewhere = |path: &PathBuf| path.parent() != Some(synced);
        self.creations.retain(|path, _| is_elsewhere(path));
        self.renames.entry(thread).or_default().retain(is_elsewhere);
    }
}

#[test]
fn detects_each_missing_sync() {
    let steps = [
        r#"1 openat(AT_FDCWD</d>, "new", O_WRONLY|O_CREAT, 0600) = 3</d/new>"#,
        r#"1 write(3</d/new>, "", 1) = 1"#,
        "1 fsync(3</d/new>) = 0",
        r#"1 renameat(4</d>, "new", AT_FDCWD</x>, "/d/file") = 0"#,
        "1 fsync(4</d>) = 0",
        r#"1 write(1<pipe:[7]>, "", 1) = 1"#,
        "1 exit_group(0) = ?",
    ];
    let without = |omitted: &[usize]| {
        let kept = (0..steps.len()).filter(|step| !omitted.contains(step));
        let trace: Vec<&str> = kept.map(|step| steps[step]).collect();
        check(&super::strace::parse(&trace.join("\n")))
    };

    assert_eq!(without(&[]), Ok([PathBuf::from("/d/file")].into()));
    assert_eq!(without(&[3]), Ok([].into()));
    for (omitted, expected) in [
        (&[2][..], "is renamed before its content"),
        (&[4], "is written before the directory"),
        (&[4, 5], r#""/d/file" is never synced"#),
        (&[3, 4], r#""/d/new" is never synced"#),
    ] {
        let error = without(omitted).expect_err("a sync is missing");
        assert!(error.contains(expected), "{omitted:?}: {error}");
    }
}
