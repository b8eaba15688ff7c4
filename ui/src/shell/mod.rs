//! Layout around the pages: navigation, top bar, command palette and shortcut help.

mod command_palette;
mod nav;
mod other_consoles;
mod place;
mod shortcut_dialog;
mod signed_out_layout;
mod top_bar;

pub(crate) use command_palette::CommandPalette;
pub(crate) use nav::Nav;
pub(crate) use other_consoles::OtherConsoles;
pub(crate) use place::keep_place;
pub(crate) use shortcut_dialog::ShortcutDialog;
pub(crate) use signed_out_layout::SignedOutLayout;
pub(crate) use top_bar::{IdleTopBar, ThemeSwitch, TopBar};
