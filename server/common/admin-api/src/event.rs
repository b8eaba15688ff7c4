//! Event stream of the cluster's state.

use serde::{Deserialize, Serialize};

use crate::{MetricsSample, Overview};

/// Message of `StreamOverview`, sent once a second.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[cfg_attr(
    target_pointer_width = "64",
    expect(
        clippy::large_enum_variant,
        reason = "one event per second, which is serialized immediately"
    )
)]
pub enum OverviewEvent {
    /// Complete state. Sent first, when the status (leader, term, alarms, …) has changed, and after a client fell behind.
    Full {
        /// Current status of the member.
        overview: Overview,
    },
    /// Sent if only the metrics changed.
    Sample {
        /// Metrics of this second.
        sample: MetricsSample,
    },
}
