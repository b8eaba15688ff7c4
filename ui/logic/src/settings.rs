//! Color theme preference.

/// Color theme.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Theme {
    System,
    Light,
    Dark,
}

impl Theme {
    /// All themes, in display order.
    pub const ALL: [Self; 3] = [Self::System, Self::Light, Self::Dark];

    /// Returns the name under which the theme is stored.
    pub fn name(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Light => "light",
            Self::Dark => "dark",
        }
    }

    /// Returns the theme with this name, or the system theme.
    pub fn named(name: &str) -> Self {
        Self::ALL
            .into_iter()
            .find(|theme| theme.name() == name)
            .unwrap_or(Self::System)
    }
}

#[cfg(test)]
mod tests {
    use super::Theme;

    #[test]
    fn unknown_theme_falls_back_to_system() {
        assert_eq!(Theme::named("dark"), Theme::Dark);
        assert_eq!(Theme::named("sepia"), Theme::System);
    }
}
