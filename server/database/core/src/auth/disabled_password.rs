//! Stored hashes that no password matches. As in `/etc/shadow`, they start with `!`, and can keep the hash that they disable.

use bytes::Bytes;

/// A hash that no password matches. Unlike a user without a password, its user can get a login link.
pub const DISABLED_PASSWORD: Bytes = Bytes::from_static(b"!");

/// Returns `true` if some password may match this stored hash.
#[must_use]
pub fn is_usable_password(hash: &[u8]) -> bool {
    !hash.is_empty() && !hash.starts_with(&DISABLED_PASSWORD)
}

/// Returns a hash that no password matches until an administrator restores it with [`withheld_password`].
#[must_use]
pub fn withhold_password(hash: &Bytes) -> Bytes {
    if is_usable_password(hash) {
        [&DISABLED_PASSWORD[..], hash].concat().into()
    } else {
        hash.clone()
    }
}

/// Returns the hash that [`withhold_password`] has disabled.
#[must_use]
pub fn withheld_password(stored: &[u8]) -> Option<Bytes> {
    let hash = stored.strip_prefix(&DISABLED_PASSWORD[..])?;
    is_usable_password(hash).then(|| Bytes::copy_from_slice(hash))
}
