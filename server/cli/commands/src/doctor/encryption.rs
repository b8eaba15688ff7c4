//! Checks whether the data directory is on an encrypted block device. The result is advice and never a failure, because
//! the kernel cannot see encryption by a hypervisor or a drive.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::finding::{Verdict, advise, skip};

/// Prefixes of the device mapper UUIDs that cryptsetup gives to encrypted volumes. Its `CRYPT-VERITY` and
/// `CRYPT-INTEGRITY` volumes are not encrypted.
const ENCRYPTED_UUIDS: [&str; 5] = [
    "CRYPT-BITLK",
    "CRYPT-LOOPAES",
    "CRYPT-LUKS",
    "CRYPT-PLAIN",
    "CRYPT-TCRYPT",
];

/// Encryption of a block device. A device on top of several others has the greatest of their values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Encryption {
    Encrypted,
    Unknown,
    Unencrypted,
}

pub(super) fn check(data_dir: &Path) -> Verdict {
    let Ok(metadata) = fs::metadata(data_dir) else {
        return skip("unknown; the data directory is not accessible");
    };

    // File systems without a single block device, such as ZFS, Btrfs and overlayfs, have a number that is not in sysfs.
    let major = rustix::fs::major(metadata.dev());
    let minor = rustix::fs::minor(metadata.dev());
    let device = format!("/sys/dev/block/{major}:{minor}");

    match of_device(Path::new(&device)) {
        Encryption::Encrypted => Ok("the data directory is on an encrypted device".to_owned()),
        Encryption::Unknown => skip("unknown; failed to identify the disk of the data directory"),
        Encryption::Unencrypted => advise(
            "the data directory is not on an encrypted device; use LUKS, unless the hypervisor, drive or file system \
             encrypts it (see \"Disk encryption\" in the manual)"
                .to_owned(),
        ),
    }
}

/// Returns the encryption of the block device with this sysfs directory. Follows stacked devices, as in LVM on LUKS.
pub(super) fn of_device(device: &Path) -> Encryption {
    let uuid = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if ENCRYPTED_UUIDS.iter().any(|kind| uuid.starts_with(kind)) {
        return Encryption::Encrypted;
    }

    if device.join("partition").exists() {
        return of_device(&device.join(".."));
    }

    // The file behind a loop device can be on any file system.
    if device.join("loop").exists() {
        return Encryption::Unknown;
    }

    let Ok(lower_devices) = fs::read_dir(device.join("slaves")) else {
        return Encryption::Unknown;
    };
    lower_devices
        .map(|lower| lower.map_or(Encryption::Unknown, |lower| of_device(&lower.path())))
        .max()
        .unwrap_or(Encryption::Unencrypted)
}
