//! Task records: small replicated values in which the members tell each other about their background work.
//!
//! The state machine stores a record without interpreting it, so each owner declares a [`Record`] with its type. A record
//! that this release cannot decode may be valid for another one, so no update overwrites it. An empty record counts as absent.
//! Records are neither sealed nor audited.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use bytes::Bytes;
use kvorum_admin_api::ErrorCode;
use kvorum_core::console::{ConsoleError, ConsoleStore, RECORD_BYTES_MAX};
use kvorum_proto::kvorumpb::console_op::Op;
use kvorum_proto::kvorumpb::{RecordPut, TaskRecord};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::console::admin_error::AdminError;
use crate::console::tables::ConsoleRequestError;
use crate::handle::MemberHandle;

/// A record exists, but this release cannot decode it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this version of kvorum cannot decode the replicated record {name} ({cause})")]
pub struct Unreadable {
    name: String,
    cause: String,
}

/// Error of a change to a record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record was left as it is.
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
    /// The record does not have the expected version.
    #[error("the record was changed by another member")]
    Changed,
    /// The value exceeds the size limit.
    #[error("the record is larger than {} KiB", RECORD_BYTES_MAX / 1024)]
    TooLarge,
    /// The change could not be replicated.
    #[error(transparent)]
    Request(ConsoleRequestError),
}

impl RecordError {
    /// Returns `true` if the same change may succeed later.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Changed => true,
            Self::Request(ConsoleRequestError::Cluster(error)) => error.is_temporary(),
            Self::Unreadable(_) | Self::TooLarge | Self::Request(_) => false,
        }
    }
}

impl From<RecordError> for AdminError {
    fn from(error: RecordError) -> Self {
        let code = match error {
            RecordError::Unreadable(_) | RecordError::Changed => ErrorCode::Conflict,
            RecordError::TooLarge => ErrorCode::TooLarge,
            RecordError::Request(ConsoleRequestError::Cluster(error)) => return error.into(),
            RecordError::Request(_) => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}

/// Name and encoding of a record. Reads are local, and need no quorum.
#[derive(Debug)]
pub struct Record<T> {
    name: Cow<'static, str>,
    decode: fn(&Bytes) -> Result<T, String>,
    encode: fn(&T) -> Bytes,
}

impl<T: Serialize + DeserializeOwned> Record<T> {
    /// Declares a record that is stored as JSON.
    #[must_use]
    pub const fn json(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            decode: |json| serde_json::from_slice(json).map_err(|error| error.to_string()),
            encode: |value| serde_json::to_vec(value).expect("plain data").into(),
        }
    }
}

impl<T: prost::Message + Default> Record<T> {
    /// Declares a record that is stored as a protobuf message.
    #[must_use]
    pub const fn protobuf(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            decode: |message| T::decode(message.clone()).map_err(|error| error.to_string()),
            encode: |value| value.encode_to_vec().into(),
        }
    }
}

impl<T: Display + FromStr<Err: Display>> Record<T> {
    /// Declares a record that is stored as text, such as a decimal number.
    #[must_use]
    pub const fn text(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            decode: |bytes| {
                let text = str::from_utf8(bytes).map_err(|error| error.to_string())?;
                T::from_str(text).map_err(|error| error.to_string())
            },
            encode: |value| value.to_string().into(),
        }
    }
}

impl Record<Bytes> {
    /// Declares a record whose bytes have no meaning by themselves, because they are encrypted or part of a larger value.
    #[must_use]
    pub const fn bytes(name: &'static str) -> Self {
        Self {
            name: Cow::Borrowed(name),
            decode: |bytes| Ok(bytes.clone()),
            encode: Bytes::clone,
        }
    }
}

impl<T> Record<T> {
    /// Returns one of several records with this encoding. Its name is this one's, followed by `suffix`.
    #[must_use]
    pub fn of(&self, suffix: impl Display) -> Self {
        Self {
            name: format!("{}{suffix}", self.name).into(),
            decode: self.decode,
            encode: self.encode,
        }
    }

    /// Returns the stored form, for copying it to another store.
    #[must_use]
    pub fn stored<'a>(&self, tables: &'a ConsoleStore) -> Option<&'a TaskRecord> {
        tables.record(&self.name)
    }

    /// Returns the number of writes so far.
    #[must_use]
    pub fn version(&self, tables: &ConsoleStore) -> u64 {
        self.stored(tables).map_or(0, |record| record.version)
    }

    /// Returns the value; `None` if there is none.
    ///
    /// # Errors
    /// Fails if the record has another encoding.
    pub fn get(&self, tables: &ConsoleStore) -> Result<Option<T>, Unreadable> {
        let stored = self.stored(tables);
        let Some(record) = stored.filter(|record| !record.value.is_empty()) else {
            return Ok(None);
        };

        let decoded = (self.decode)(&record.value).map_err(|cause| Unreadable {
            name: self.name.to_string(),
            cause,
        });
        decoded.map(Some)
    }

    /// Returns the readable values of all records that [`of`](Self::of) names.
    #[must_use]
    pub fn all(&self, tables: &ConsoleStore) -> Vec<T> {
        let records = tables.records_with_prefix(&self.name);
        let stored = records.filter(|record| !record.value.is_empty());
        Vec::from_iter(stored.filter_map(|record| (self.decode)(&record.value).ok()))
    }

    /// Edits the value, and replicates the result if it differs. If another member was faster, edits that member's value.
    ///
    /// # Errors
    /// Fails if the record is unreadable, the result is too large, or the cluster is unavailable.
    pub async fn update(
        &self,
        member: &MemberHandle,
        mut edit: impl FnMut(&mut Option<T>),
    ) -> Result<(), RecordError> {
        loop {
            let tables = member.console();
            let mut value = self.get(&tables)?;
            let before = self.encoded(value.as_ref());
            edit(&mut value);

            let put = self.put(&tables, value.as_ref())?;
            if put.value == before {
                return Ok(());
            }
            match replicate(member, put).await {
                Err(RecordError::Changed) => {}
                result => return result,
            }
        }
    }

    /// Writes a value that was derived from this `version` of the record.
    ///
    /// # Errors
    /// Returns `Changed` if the record has another version, and otherwise the errors of [`update`](Self::update).
    pub async fn replace(
        &self,
        member: &MemberHandle,
        version: u64,
        value: Option<&T>,
    ) -> Result<(), RecordError> {
        let put = self.put(&member.console(), value)?;
        if put.expected_version != version {
            return Err(RecordError::Changed);
        }
        replicate(member, put).await
    }

    /// Returns the command that replaces the value in `tables`.
    ///
    /// # Errors
    /// Fails if the record is unreadable, or the value is too large.
    pub fn put(&self, tables: &ConsoleStore, value: Option<&T>) -> Result<RecordPut, RecordError> {
        self.get(tables)?;
        let value = self.encoded(value);
        if value.len() > RECORD_BYTES_MAX {
            return Err(RecordError::TooLarge);
        }

        Ok(RecordPut {
            name: self.name.to_string(),
            expected_version: self.version(tables),
            value,
        })
    }

    /// Returns the stored form with which a new cluster starts.
    #[must_use]
    pub fn initial(&self, value: &T) -> TaskRecord {
        TaskRecord {
            name: self.name.to_string(),
            version: 1,
            value: (self.encode)(value),
        }
    }

    fn encoded(&self, value: Option<&T>) -> Bytes {
        value.map(self.encode).unwrap_or_default()
    }
}

async fn replicate(member: &MemberHandle, put: RecordPut) -> Result<(), RecordError> {
    let changed = member.console_change(Op::Record(put)).await;
    changed.map_err(|error| match error {
        ConsoleRequestError::Rejected(ConsoleError::RecordChanged) => RecordError::Changed,
        error => RecordError::Request(error),
    })
}
