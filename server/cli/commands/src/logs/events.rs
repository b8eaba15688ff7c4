//! `kvorum events`: prints the timeline of events, oldest first.

use anyhow::Result;
use clap::Args;
use clap::builder::PossibleValuesParser;
use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::queries::EventsQuery;
use kvorum_admin_api::{endpoints, format};
use kvorum_types::Timestamp;

use crate::client::EndpointArgs;
use crate::output::report::{JsonFlag, table};
use crate::output::{terminal, time};

/// Width of a terminal that leaves enough space for the text of an event beside all other columns.
const WIDE_COLUMNS: u16 = 120;

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Show only events of this type
    #[arg(long = "type", value_name = "TYPE", value_parser = PossibleValuesParser::new(EventKind::ALL.map(EventKind::as_str)))]
    kind: Option<String>,
    /// Show only events that contain all of these words
    #[arg(long, value_name = "TEXT")]
    filter: Option<String>,
    /// Show only failed operations and deliveries
    #[arg(long)]
    failed: bool,
    /// Show only events newer than this, such as 30m or 7d
    #[arg(long, value_name = "DURATION", value_parser = time::parse_lifetime)]
    since: Option<i64>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl EventsArgs {
    pub(crate) fn run(self) -> Result<String> {
        let from = self
            .since
            .map(|since_s| Timestamp::now().unix_s() - since_s);
        let query = EventsQuery {
            kind: EventKind::ALL
                .into_iter()
                .find(|kind| self.kind.as_deref() == Some(kind.as_str())),
            text: self.filter.unwrap_or_default(),
            failed: self.failed,
            from: from.and_then(|from| u32::try_from(from).ok()),
            ..EventsQuery::default()
        };

        let mut list = self
            .cluster
            .client()?
            .with_stale_warning()
            .call(endpoints::ListEvents, &query)?;
        if list.is_restricted {
            eprintln!("only leader changes are shown; other events require the root role");
        }

        list.events.reverse();
        self.json.render(&list.events, |events| {
            let rows = events.iter().cloned().map(row);
            if terminal::width().is_some_and(|width| width < WIDE_COLUMNS) {
                return table(["TIME", "USER", "EVENT"], rows.map(narrow_row));
            }
            table(["TIME", "TYPE", "USER", "SOURCE", "RESULT", "EVENT"], rows)
        })
    }
}

fn row(event: ClusterEvent) -> [String; 6] {
    let result = if event.error.is_some() {
        "failed"
    } else {
        "ok"
    };
    let mut parts = vec![event.title, event.detail, event.error.unwrap_or_default()];
    parts.retain(|part| !part.is_empty());

    [
        format::moment(event.unix_ms.cast_signed()),
        event.kind.as_str().to_owned(),
        event.user,
        event.source,
        result.to_owned(),
        parts.join(": "),
    ]
}

/// The text of a failed event ends with its error, so a narrow terminal can do without the result.
fn narrow_row([time, _, user, _, _, event]: [String; 6]) -> [String; 3] {
    [time, user, event]
}
