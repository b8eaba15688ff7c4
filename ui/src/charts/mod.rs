//! Chart data that is fetched. Its conversion is in `kvorum_ui_logic::charts`, the rendering in `components::charts`.

pub(crate) mod history;
