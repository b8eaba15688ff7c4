//! Which keys of a folder become files, and under which names.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, ensure};
use kvorum_admin_api::display::escaped;
use kvorum_key_files::is_hidden;
use kvorum_proto::mvccpb::KeyValue;

use crate::UsageError;

/// Longest name of one file or directory on Linux, in bytes.
const PART_BYTES_MAX: usize = 255;
/// Longest path that a file exporter writes, in bytes. It leaves space for the folder's own path, and limits the depth.
pub(super) const PATH_BYTES_MAX: usize = 1024;
/// Directory that a file system keeps in its root, which may be the exported folder.
pub(super) const LOST_AND_FOUND: &[u8] = b"lost+found";

/// A folder of keys without the exclusions.
#[derive(Clone)]
pub(super) struct Selection {
    pub(super) prefix: Vec<u8>,
    excluded: Vec<Vec<u8>>,
}

impl Selection {
    pub(super) fn new(prefix: &str, exclude: &[OsString]) -> Result<Self> {
        // As usage errors, these keep systemd from restarting an exporter.
        ensure!(
            prefix.ends_with('/'),
            UsageError(
                "a directory needs a folder with its final slash, such as /shop/".to_owned()
            )
        );

        let excluded = Vec::from_iter(exclude.iter().map(|key| key.as_bytes().to_vec()));
        for key in &excluded {
            // It would exclude nothing, and a secret that it was meant for would become a file.
            ensure!(
                key.starts_with(prefix.as_bytes()),
                UsageError(format!(
                    "--exclude {}: specify the whole key, starting with {}",
                    escaped(key),
                    escaped(prefix.as_bytes())
                ))
            );
        }

        Ok(Self {
            prefix: prefix.as_bytes().to_vec(),
            excluded,
        })
    }

    /// Returns the path of a key below the directory, or `None` if the key is excluded.
    pub(super) fn name<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        // A file and a directory cannot share a name, so an exclusion without a final slash stands for both.
        let covers = |excluded: &Vec<u8>| match key.strip_prefix(excluded.as_slice()) {
            Some([] | [b'/', ..]) => true,
            Some(_) => excluded.ends_with(b"/"),
            None => false,
        };

        let name = key.strip_prefix(self.prefix.as_slice())?;
        (!self.excluded.iter().any(covers)).then_some(name)
    }

    /// Returns `true` if a file exporter writes this key.
    pub(super) fn is_file(&self, kv: &KeyValue) -> bool {
        let name = self.name(&kv.key);
        name.is_some_and(|name| reason_to_skip(name, kv.lease).is_none())
    }

    /// Returns `true` if a file exporter would write a key to this path.
    pub(super) fn can_be_file(&self, name: &[u8]) -> bool {
        self.is_file(&KeyValue {
            key: [&self.prefix[..], name].concat().into(),
            ..KeyValue::default()
        })
    }
}

/// Returns why a file exporter writes no file for a key.
pub(super) fn reason_to_skip(name: &[u8], lease: i64) -> Option<&'static str> {
    let too_long = (name.len() > PATH_BYTES_MAX).then_some("its name is too long");
    let is_reserved = name.split(|byte| *byte == b'/').next() == Some(LOST_AND_FOUND);
    let reserved = is_reserved.then_some("its name belongs to the file system");
    omission(name, lease)
        .or(invalid_name(name))
        .or(too_long)
        .or(reserved)
}

/// Returns why an import of the directory would leave this key alone. The export then does the same.
pub(super) fn omission(name: &[u8], lease: i64) -> Option<&'static str> {
    if lease != 0 {
        return Some("leased");
    }
    // This also covers `..`.
    is_hidden(name).then_some("hidden")
}

/// Returns why no file below the directory can have this path.
pub(super) fn invalid_name(name: &[u8]) -> Option<&'static str> {
    name.split(|byte| *byte == b'/').find_map(|part| {
        // This also covers an absolute path.
        if part.is_empty() {
            Some("a part of its name is empty")
        } else if part.len() > PART_BYTES_MAX {
            Some("a part of its name is too long")
        } else {
            part.contains(&0).then_some("its name has a zero byte")
        }
    })
}
