//! Which errors of the folder can pass by themselves.

use std::io;

use rustix::io::Errno;

/// Another process has changed a file or directory. Reading the folder and all keys again repairs that.
#[derive(Debug, thiserror::Error)]
#[error("{0} is missing or modified")]
pub(super) struct Outdated(pub(super) String);

/// Returns `true` if a later attempt may succeed without the help of an administrator.
pub(super) fn can_pass(error: &anyhow::Error) -> bool {
    const SHORTAGES: [Errno; 8] = [
        Errno::NOSPC,
        Errno::DQUOT,
        Errno::NOMEM,
        Errno::MFILE,
        Errno::NFILE,
        Errno::AGAIN,
        Errno::INTR,
        Errno::IO,
    ];
    const CONCURRENT_CHANGES: [Errno; 3] = [Errno::NOENT, Errno::EXIST, Errno::NOTEMPTY];

    let errno = error
        .downcast_ref::<io::Error>()
        .and_then(Errno::from_io_error);
    error.is::<Outdated>()
        || errno
            .is_some_and(|errno| SHORTAGES.contains(&errno) || CONCURRENT_CHANGES.contains(&errno))
}
