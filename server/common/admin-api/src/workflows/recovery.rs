//! Recovery plan for a cluster without a quorum.

use kvorum_types::ClusterId;
use serde::{Deserialize, Serialize};

use crate::format;

/// Response of `GetRecoveryPlan`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryPlan {
    /// Cluster ID. A recovery or restore changes it.
    pub cluster_id: ClusterId,
    /// State of the quorum, in a few words.
    pub title: String,
    /// What to do, and why.
    pub advice: String,
    /// All members, sorted by name.
    pub members: Vec<RecoveryMember>,
    /// Newest backup, or the reason why none is known.
    pub backup: String,
    /// Risks to consider before recovering or restoring.
    pub warnings: Vec<String>,
    /// Possible actions, the recommended one first. Empty if nothing needs recovery.
    pub options: Vec<RecoveryOption>,
}

/// Member in a recovery plan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryMember {
    /// Name of the member, or its ID if it has never started.
    pub name: String,
    /// `voter`, `learner` or `arbiter`.
    pub role: String,
    /// Whether it is reachable and its data is usable, in a few words.
    pub state: String,
    /// Time of the last contact with an unreachable member, in Unix milliseconds. If there was none, the start time of
    /// the responding member.
    pub last_contact_unix_ms: Option<u64>,
    /// Its Raft log, if it reported it.
    pub log: Option<LogStatus>,
}

/// Position of a member's Raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogStatus {
    /// Term of the last entry.
    pub last_term: u64,
    /// Index of the last entry.
    pub last_index: u64,
    /// Highest index known to be committed.
    pub commit_index: u64,
    /// Revision of the applied entries.
    pub revision: i64,
}

/// Way to respond to quorum loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum RecoveryAction {
    /// Bring the unreachable members back.
    Wait,
    /// Form a new cluster from a surviving member.
    Recover,
    /// Form a new cluster from the backups.
    Restore,
}

/// Action with its cost and its steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryOption {
    /// Type of the action.
    pub action: RecoveryAction,
    /// Heading, such as "Recover from a".
    pub title: String,
    /// What the action loses.
    pub loss: String,
    /// Steps, in order.
    pub steps: Vec<RecoveryStep>,
}

/// Step of a recovery option.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RecoveryStep {
    /// Where to run the commands, and as which user.
    pub host: String,
    /// Instruction.
    pub text: String,
    /// Shell commands, in order.
    pub commands: Vec<String>,
}

impl RecoveryMember {
    /// Headings of [`cells`](Self::cells).
    pub const COLUMNS: [&'static str; 8] = [
        "Member",
        "Role",
        "State",
        "Last term",
        "Last index",
        "Committed",
        "Revision",
        "Last contact",
    ];

    /// Returns the member as a table row.
    #[must_use]
    pub fn cells(&self) -> [String; 8] {
        let of_log = |pick: fn(LogStatus) -> String| self.log.map_or_else(|| "-".to_owned(), pick);
        let last_contact = self.last_contact_unix_ms.map(u64::cast_signed);
        [
            self.name.clone(),
            self.role.clone(),
            self.state.clone(),
            of_log(|log| format::count(log.last_term)),
            of_log(|log| format::count(log.last_index)),
            of_log(|log| format::count(log.commit_index)),
            of_log(|log| format::signed(log.revision)),
            last_contact.map_or_else(|| "now".to_owned(), format::moment),
        ]
    }
}

impl RecoveryPlan {
    /// Returns the plan as plain text. Only commands are indented by six spaces.
    #[must_use]
    pub fn to_text(&self) -> String {
        let mut text = format!("{}\n{}\n\n", self.title, self.advice);
        text += &self.member_table();
        text += &format!("\nBackup: {}\n", self.backup);
        for warning in &self.warnings {
            text += &format!("\nWarning: {warning}\n");
        }

        for (position, option) in self.options.iter().enumerate() {
            let mark = if position == 0 { " (recommended)" } else { "" };
            text += &format!("\n== {}{mark} ==\nLoses: {}\n", option.title, option.loss);
            for (number, step) in (1..).zip(&option.steps) {
                text += &format!("\n{number}. On {}: {}\n", step.host, step.text);
                for command in &step.commands {
                    text += &format!("      {command}\n");
                }
            }
        }

        text
    }

    fn member_table(&self) -> String {
        let mut rows = vec![RecoveryMember::COLUMNS.map(str::to_owned)];
        rows.extend(self.members.iter().map(RecoveryMember::cells));
        let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();

        let mut text = String::new();
        for row in &rows {
            let mut line = String::new();
            for (column, cell) in row.iter().enumerate() {
                line += &format!("{cell:0$}  ", width(column).unwrap_or_default());
            }
            text += line.trim_end();
            text.push('\n');
        }

        text
    }
}
