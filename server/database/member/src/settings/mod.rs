//! Replicated cluster settings, as they apply to this member. Start reading at [`SettingsHandle`].
//!
//! An update is prepared by one member, checked by all reachable ones, and then replicated. The quota and the
//! compaction policy take effect as soon as it is applied; other components subscribe to changes.

mod error;
mod handle;
mod update;

pub use crate::state::settings::values;
pub use crate::state::settings::view::{SettingsView, seal_purpose};
pub use error::SettingsError;
pub use handle::{CHECK_TIMEOUT, ChangeAuthor, SettingsHandle};
pub use update::PreparedUpdate;
