//! Per-member responses to a cluster-wide query.

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

/// One member's response to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(from = "FlatReport<T>")]
pub struct MemberReport<T> {
    /// Member ID.
    pub member_id: MemberId,
    /// Name of the member; empty until its first start.
    pub member_name: String,
    /// True for the member that serves this console.
    pub is_self: bool,
    /// The report, or the reason it is missing.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub response: MemberResponse<T>,
}

/// A member's report, or the reason it is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum MemberResponse<T> {
    /// The member responded.
    Report(T),
    /// The member did not respond, for this reason.
    Missing(String),
}

/// Deserialization form of [`MemberReport`]. With `flatten`, the console would contain each report type's code twice.
#[derive(Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
struct FlatReport<T> {
    member_id: MemberId,
    member_name: String,
    is_self: bool,
    report: Option<T>,
    missing: Option<String>,
}

impl<T> From<FlatReport<T>> for MemberReport<T> {
    fn from(flat: FlatReport<T>) -> Self {
        Self {
            member_id: flat.member_id,
            member_name: flat.member_name,
            is_self: flat.is_self,
            response: match flat.report {
                Some(report) => MemberResponse::Report(report),
                None => MemberResponse::Missing(flat.missing.unwrap_or_default()),
            },
        }
    }
}

impl<T> MemberReport<T> {
    /// Maps the report, if there is one.
    #[must_use]
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> MemberReport<U> {
        MemberReport {
            member_id: self.member_id,
            member_name: self.member_name,
            is_self: self.is_self,
            response: match self.response {
                MemberResponse::Report(report) => MemberResponse::Report(convert(report)),
                MemberResponse::Missing(reason) => MemberResponse::Missing(reason),
            },
        }
    }

    /// Returns the member's name, or its ID if it has never started.
    #[must_use]
    pub fn label(&self) -> String {
        if self.member_name.is_empty() {
            format!("member {}", self.member_id)
        } else {
            self.member_name.clone()
        }
    }

    /// Returns the report, if there is one.
    #[must_use]
    pub const fn report(&self) -> Option<&T> {
        match &self.response {
            MemberResponse::Report(report) => Some(report),
            MemberResponse::Missing(_) => None,
        }
    }
}
