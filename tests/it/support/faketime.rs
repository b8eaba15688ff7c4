//! Running a program with another wall clock.

/// Shell commands that pass their arguments to `env`, with the library of faketime, whose path differs between
/// distributions. They need a mount namespace.
///
/// The library creates files in `/dev/shm` that are named after a process ID, and a killed process leaves them behind.
/// `faketime` then fails whenever it gets that ID, so each command has its own `/dev/shm`.
pub(crate) const EXEC_UNDER_FAKETIME: &str = r#"mount -t tmpfs none /dev/shm &&
    library=$(faketime -m -f +0 printenv LD_PRELOAD) && exec env LD_PRELOAD="$library" "$@""#;
