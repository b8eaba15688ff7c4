//! Memory, CPU time and disk writes of this process, and the pressure on its host, from the operating system.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use nix::sys::resource::{UsageWho, getrusage};
use rustix::param::page_size;
use rustix::time::{ClockId, clock_gettime};

/// Returns the user and system CPU time of this process, in microseconds.
pub(crate) fn cpu_time_us() -> u64 {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    u64::try_from(time.tv_sec * 1_000_000 + time.tv_nsec / 1000).unwrap_or(0)
}

/// Returns the resident memory of this process, in bytes; `None` if it is unknown.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/self/statm").ok()?;
    let pages: u64 = text.split(' ').nth(1)?.parse().ok()?;
    Some(pages * page_size() as u64)
}

/// Returns the bytes written to disks since the start; 0 if they are unknown.
pub(crate) fn written_bytes() -> u64 {
    const BLOCK_BYTES: u64 = 512;

    // `/proc/self/io` has the same number, but once a process has disabled core dumps, only root can open that file.
    let blocks = getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| usage.block_writes());
    u64::try_from(blocks).unwrap_or(0) * BLOCK_BYTES
}

/// Returns the time in which tasks of the host have waited for a CPU and for I/O, in microseconds; `None` if the kernel
/// has no pressure stall information.
pub(crate) fn stalled_us() -> Option<[u64; 2]> {
    // The systemd unit hides `/proc/pressure`. The root control group has the same numbers. It is in `unified` on hosts
    // that also have cgroup v1.
    let read = |resource: &str| {
        let paths = [
            format!("/proc/pressure/{resource}"),
            format!("/sys/fs/cgroup/{resource}.pressure"),
            format!("/sys/fs/cgroup/unified/{resource}.pressure"),
        ];
        paths
            .into_iter()
            .find_map(|path| parse_stalled_us(&fs::read_to_string(path).ok()?))
    };
    Some([read("cpu")?, read("io")?])
}

/// Measures how long the threads that commit writes wait for a CPU. The pressure on the host cannot tell that: it hides a
/// member that is throttled among many cores, and includes the waits of other programs.
#[derive(Debug, Default)]
pub(crate) struct CpuWait {
    /// The scheduler's statistics of each thread, and its total wait at the last reading.
    threads: Vec<(File, u64)>,
    has_searched: bool,
}

impl CpuWait {
    /// Returns the longest wait of a thread since the last call, in microseconds; `None` if the kernel does not count it.
    pub(crate) fn take_us(&mut self) -> Option<u64> {
        if !std::mem::replace(&mut self.has_searched, true) {
            let files = open_thread_statistics().into_iter();
            self.threads = Vec::from_iter(files.filter_map(|file| {
                let total_us = waited_us(&file)?;
                Some((file, total_us))
            }));
        }

        let waits = self.threads.iter_mut().filter_map(|(file, before_us)| {
            let total_us = waited_us(file)?;
            Some(total_us.saturating_sub(std::mem::replace(before_us, total_us)))
        });
        waits.max()
    }
}

fn open_thread_statistics() -> Vec<File> {
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten();
    let open = |thread: fs::DirEntry| {
        let name = fs::read_to_string(thread.path().join("comm")).ok()?;
        let path = matches!(name.trim_end(), "replica" | "log").then(|| thread.path())?;
        File::open(path.join("schedstat")).ok()
    };
    threads.flatten().filter_map(open).collect()
}

fn waited_us(statistics: &File) -> Option<u64> {
    let mut text = [0; 64];
    let length = statistics.read_at(&mut text, 0).ok()?;

    // The time on a CPU comes first. It is 0 if the kernel collects no statistics.
    let mut fields = str::from_utf8(&text[..length]).ok()?.split(' ');
    fields.next().filter(|ran_ns| *ran_ns != "0")?;
    Some(fields.next()?.parse::<u64>().ok()? / 1000)
}

/// Returns the total of the line `some`, which counts the time in which at least one task waited.
fn parse_stalled_us(text: &str) -> Option<u64> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    line.split_once("total=")?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use kvorum_tests::process::TestDir;
    use kvorum_tests::skip::skip;
    use rustix::fs::Uid;
    use rustix::process::{DumpableBehavior, geteuid, set_dumpable_behavior};

    use super::*;

    #[test]
    fn parses_pressure_stall_information() {
        let text = "some avg10=1.33 avg60=1.62 avg300=1.27 total=906920379\n\
                    full avg10=0.00 avg60=0.37 avg300=0.37 total=117685730\n";
        assert_eq!(parse_stalled_us(text), Some(906_920_379));
        assert_eq!(parse_stalled_us(""), None);
    }

    #[test]
    fn counts_disk_writes_of_an_unprivileged_member() {
        const BYTES: u64 = 1 << 20;
        const UNPRIVILEGED_UID: u32 = 65_534;

        let dir = TestDir::new("written-bytes");
        fs::write(dir.path().join("file"), vec![1; BYTES as usize]).expect("write");
        let counters = fs::read_to_string("/proc/self/io").unwrap_or_default();
        if counters.is_empty() || counters.contains("\nwrite_bytes: 0\n") {
            return skip("disk write accounting", "not supported here");
        }

        // In Linux, each thread has its own user.
        let as_member = thread::spawn(|| {
            if geteuid().is_root() {
                rustix::thread::set_thread_uid(Uid::from_raw(UNPRIVILEGED_UID))
                    .expect("root can change its user");
            }
            set_dumpable_behavior(DumpableBehavior::NotDumpable).expect("permitted");
            let written = written_bytes();
            set_dumpable_behavior(DumpableBehavior::Dumpable).expect("permitted");
            written
        });
        assert!(as_member.join().expect("no panic") >= BYTES);
    }
}
