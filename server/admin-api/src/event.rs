//! Event stream of the Overview page.

use serde::{Deserialize, Serialize};

use crate::{MetricsSample, Overview};

/// Message of `StreamOverview`. The first one is always `Full`, and so is the next one after a client fell behind.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[expect(
    clippy::large_enum_variant,
    reason = "one event per second, which is serialized immediately"
)]
pub enum OverviewEvent {
    /// Complete state, which replaces all earlier data.
    Full {
        /// Current status of the member.
        overview: Overview,
        /// Samples of the last minutes, oldest first.
        samples: Vec<MetricsSample>,
    },
    /// Sent each second if only the metrics changed.
    Sample {
        /// Metrics of this second.
        sample: MetricsSample,
    },
    /// Sent each second if the status (leader, term, alarms, …) changed too.
    Update {
        /// Current status of the member.
        overview: Overview,
        /// Metrics of this second.
        sample: MetricsSample,
    },
}
