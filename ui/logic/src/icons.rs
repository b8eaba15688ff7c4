//! Shapes of the line icons, on a 20×20 grid.

/// One of the console's icons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IconName {
    Gauge,
    Key,
    Pulse,
    Disk,
    Eye,
    Hourglass,
    Members,
    About,
    Sun,
    Moon,
    Screen,
    Copy,
    Done,
    Close,
    Folder,
    Back,
    Shield,
    Leave,
    Book,
    Alert,
    Sliders,
    Archive,
    Chart,
    Menu,
    More,
    Search,
    Grid,
}

impl IconName {
    /// Returns the SVG path.
    pub fn path(self) -> &'static str {
        match self {
            Self::Gauge => {
                "M3.5 14.5a7 7 0 1 1 13 0M10 12.5l3.2-4.2M10 13.8a1 1 0 1 0 0-2 1 1 0 0 0 0 2"
            }
            Self::Key => {
                "M8.2 10.8 16 3M13 6l2 2M11 8l1.6 1.6M6.3 16.5a3.3 3.3 0 1 0 0-6.6 3.3 3.3 0 0 0 0 6.6"
            }
            Self::Pulse => "M2.8 10.5h3.4l2.1-6 3.4 11 2.2-5h3.3",
            Self::Disk => {
                "M10 7.8c3.3 0 6-1.1 6-2.4S13.3 3 10 3 4 4.1 4 5.4s2.7 2.4 6 2.4ZM4 5.4v9.2C4 15.9 6.7 17 10 17s6-1.1 6-2.4V5.4\
                 M4 10c0 1.3 2.7 2.4 6 2.4s6-1.1 6-2.4"
            }
            Self::Eye => {
                "M2.5 10S5.2 4.9 10 4.9 17.5 10 17.5 10 14.8 15.1 10 15.1 2.5 10 2.5 10ZM10 12.3a2.3 2.3 0 1 0 0-4.6 2.3 2.3 0 0 0 0 4.6"
            }
            Self::Hourglass => "M5.5 3h9M5.5 17h9M6.5 3c0 4 7 6 7 14M13.5 3c0 4-7 6-7 14",
            Self::Members => {
                "M10 7a2.2 2.2 0 1 0 0-4.4 2.2 2.2 0 0 0 0 4.4M5 17a2.2 2.2 0 1 0 0-4.4 2.2 2.2 0 0 0 0 4.4\
                 M15 17a2.2 2.2 0 1 0 0-4.4 2.2 2.2 0 0 0 0 4.4M9 6.8l-3 6M11 6.8l3 6M7.2 14.8h5.6"
            }
            Self::About => "M10 9.2v4.3M10 6.6v.1M10 17a7 7 0 1 0 0-14 7 7 0 0 0 0 14",
            Self::Sun => {
                "M10 13a3 3 0 1 0 0-6 3 3 0 0 0 0 6M10 2.8v1.4M10 15.8v1.4M2.8 10h1.4M15.8 10h1.4M4.9 4.9l1 1\
                 M14.1 14.1l1 1M4.9 15.1l1-1M14.1 5.9l1-1"
            }
            Self::Moon => "M16.2 12A6.6 6.6 0 0 1 8 3.8 6.6 6.6 0 1 0 16.2 12Z",
            Self::Screen => "M3.5 4.5h13v8.5h-13ZM7.5 16.5h5M10 13v3.5",
            Self::Copy => "M7.5 7.5h8v8h-8ZM12.5 7.5v-3h-8v8h3",
            Self::Done => "M4.5 10.5l3.5 3.5 7.5-8",
            Self::Close => "M5 5l10 10M15 5L5 15",
            Self::Folder => "M2.8 15.2V5h4.6l1.7 2h8.1v8.2Z",
            Self::Shield => {
                "M10 2.8 16 5v4.6c0 3.6-2.4 6-6 7.6-3.6-1.6-6-4-6-7.6V5ZM7.4 9.8l1.9 1.9 3.4-3.6"
            }
            Self::Leave => "M11.5 6.5V4h-8v12h8v-2.5M8 10h9M14.2 7.2 17 10l-2.8 2.8",
            Self::Book => {
                "M10 5.6C8.4 4.4 6 4 3 4v11c3 0 5.4.4 7 1.6 1.6-1.2 4-1.6 7-1.6V4c-3 0-5.4.4-7 1.6ZM10 5.6v11"
            }
            Self::Alert => "M10 3.2 17.6 16.4H2.4ZM10 8.2v3.9M10 14.1v.1",
            Self::Sliders => "M3 6h7.5M14.5 6H17M12.5 3.8v4.4M3 14h2.5M9.5 14H17M7.5 11.8v4.4",
            Self::Archive => "M3 4h14v3.5H3ZM4.3 7.5V16h11.4V7.5M8.2 10.6h3.6",
            Self::Chart => "M3.5 3.5v13h13M7.2 13.5v-3M10.8 13.5v-8M14.4 13.5V8.5",
            Self::Menu => "M3.5 5.5h13M3.5 10h13M3.5 14.5h13",
            Self::More => {
                "M4.4 10a.6.6 0 1 0 1.2 0 .6.6 0 0 0-1.2 0M9.4 10a.6.6 0 1 0 1.2 0 .6.6 0 0 0-1.2 0M14.4 10a.6.6 0 1 0 1.2 0 .6.6 0 0 0-1.2 0"
            }
            Self::Search => "M9 14A5 5 0 1 0 9 4a5 5 0 0 0 0 10M12.7 12.7 16.5 16.5",
            Self::Grid => "M3.5 3.5h5v5h-5ZM11.5 3.5h5v5h-5ZM3.5 11.5h5v5h-5ZM11.5 11.5h5v5h-5Z",
            Self::Back => "M11.5 5l-5 5 5 5",
        }
    }
}
