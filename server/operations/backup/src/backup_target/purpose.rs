//! Who uses a target, which decides what happens after a failure.

#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A member tries again later, so it fails soon, and never acts on a part of the files.
    Member,
    /// A restore waits for the target, and continues without a file that it may not need. It warns of both through this
    /// function.
    Restore(fn(&str)),
}
