//! Replicated cluster settings, as they apply to this member. Start reading at [`SettingsHandle`].
//!
//! An update is prepared by one member, checked by all reachable ones, and then replicated. The quota and the
//! compaction policy take effect as soon as it is applied; other components subscribe to changes.

mod error;
mod handle;
pub(crate) mod state;
mod update;
pub mod values;
mod view;

pub use error::SettingsError;
pub use handle::{CHECK_TIMEOUT, ChangeAuthor, SettingsHandle};
pub use update::PreparedUpdate;
pub use view::{SettingsView, seal_purpose};
