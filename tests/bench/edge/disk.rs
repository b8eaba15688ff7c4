//! Members on their own block devices, whose writes can be counted and stalled.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kvorum_tests::cleanup::Cleanup;

use super::Trial;
use crate::server::{self, Server};

/// The image is sparse.
const IMAGE_BYTES: u64 = 2 << 30;
/// The unit of a block device's `stat` file, whatever its sector size.
const SECTOR_BYTES: u64 = 512;
/// Lazy initialization would write to the device during the measurement.
const MKFS_OPTIONS: &str = "-q -b 4096 -O has_journal -E lazy_itable_init=0,lazy_journal_init=0";
/// Unmounting also detaches the loop device. It is lazy, because a killed server may still be exiting.
const CLEANUP: &str = r#"if mountpoint -q "$1"; then fsfreeze --unfreeze "$1" 2>/dev/null; umount --lazy "$1"; fi; rm -f "$1.img""#;

/// A server with one disk per member. The servers' own log output is not on these disks.
pub(super) struct ServerOnDisks {
    /// Declared first, so that it stops before the disks are unmounted.
    pub(super) server: Server,
    pub(super) disks: Vec<Disk>,
}

impl ServerOnDisks {
    pub(super) fn start(trial: &Trial, members: usize) -> Result<Self> {
        let start = || Server::start(trial.binary.clone(), trial.dir, members, false);
        Self::start_with(trial, members, start)
    }

    /// Mounts the disks, and then calls `start`.
    pub(super) fn start_with(
        trial: &Trial,
        members: usize,
        start: impl FnOnce() -> Result<Server>,
    ) -> Result<Self> {
        let disks = server::data_dirs(trial.dir, members)
            .map(Disk::mount)
            .collect::<Result<_>>()?;
        let server = start()?;
        Ok(Self { server, disks })
    }

    /// Returns the bytes written to all disks so far.
    pub(super) fn written_bytes(&self) -> Result<u64> {
        self.disks.iter().map(Disk::written_bytes).sum()
    }
}

/// An ext4 file system with a journal on a loop device, removed on drop.
pub(super) struct Disk {
    mount_point: PathBuf,
    cleanup: Cleanup,
}

impl Disk {
    fn mount(mount_point: PathBuf) -> Result<Self> {
        fs::create_dir_all(&mount_point)
            .with_context(|| format!("failed to create {}", mount_point.display()))?;
        let cleanup = Cleanup::register(CLEANUP, &mount_point)?;
        let disk = Self {
            mount_point,
            cleanup,
        };

        let image = disk.mount_point.with_extension("img");
        File::create(&image)
            .and_then(|file| file.set_len(IMAGE_BYTES))
            .with_context(|| format!("failed to create {}", image.display()))?;
        disk.execute(
            Command::new("mkfs.ext4")
                .args(MKFS_OPTIONS.split(' '))
                .arg(&image),
        )?;
        disk.execute(
            Command::new("mount")
                .args(["-o", "loop"])
                .args([&image, &disk.mount_point]),
        )?;

        fs::remove_dir(disk.mount_point.join("lost+found"))?;
        fs::set_permissions(&disk.mount_point, Permissions::from_mode(0o700))?;
        Ok(disk)
    }

    /// Returns the bytes written to the device, after flushing dirty pages so that they are included.
    fn written_bytes(&self) -> Result<u64> {
        let root = File::open(&self.mount_point)?;
        rustix::fs::syncfs(&root).context("failed to sync the file system")?;

        let device = root.metadata()?.dev();
        let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
        let path = Path::new("/sys/dev/block").join(format!("{major}:{minor}/stat"));
        let stat = fs::read_to_string(&path)
            .with_context(|| format!("failed to read {}", path.display()))?;
        parse_written_bytes(&stat).with_context(|| format!("invalid content of {}", path.display()))
    }

    /// Blocks all writes to the file system for `duration`.
    pub(super) fn stall(&self, duration: Duration) -> Result<()> {
        self.execute(
            Command::new("fsfreeze")
                .arg("--freeze")
                .arg(&self.mount_point),
        )?;
        thread::sleep(duration);
        self.execute(
            Command::new("fsfreeze")
                .arg("--unfreeze")
                .arg(&self.mount_point),
        )
    }

    /// Runs a command. The cleanup waits for it, so that it cannot freeze or mount the disk afterward.
    fn execute(&self, command: &mut Command) -> Result<()> {
        let output = command
            .stdin(self.cleanup.postpone()?)
            .output()
            .with_context(|| {
                format!("failed to run {command:?}; install e2fsprogs and util-linux")
            })?;
        ensure!(
            output.status.success(),
            "{command:?} failed: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(())
    }
}

fn parse_written_bytes(stat: &str) -> Option<u64> {
    let sectors: u64 = stat.split_ascii_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_written_sectors() {
        assert_eq!(
            parse_written_bytes("  1 2 3 4 5 6 70 8 0 10 11\n"),
            Some(70 * 512)
        );
        assert_eq!(parse_written_bytes("1 2 3"), None);
    }
}
