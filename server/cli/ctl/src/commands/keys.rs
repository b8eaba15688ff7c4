//! Commands for keys: get, put, del, compaction.

use std::ffi::OsString;
use std::io::{self, Read as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use kvorum_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse,
};
use kvorum_proto::prefix_range_end;

use crate::failure::{BAD_FEATURE, Failure};
use crate::output::go_text::{NumError, quote};
use crate::output::printer::{Fields, Format, Printer, print};
use crate::session::Session;

/// etcd's wildcard: as a key it means the first key, and as a range end it means no upper bound.
pub(crate) const ZERO: Bytes = Bytes::from_static(b"\0");

#[derive(Args, Debug)]
pub(crate) struct Get {
    /// Key, and optional exclusive range end
    #[arg(value_name = "KEY [RANGE_END]")]
    args: Vec<OsString>,
    /// Read consistency: l (linearizable) or s (serializable)
    #[arg(long, default_value = "l")]
    consistency: String,
    /// ASCEND or DESCEND
    #[arg(long, default_value = "", hide_default_value = true)]
    order: String,
    /// CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "", hide_default_value = true)]
    sort_by: String,
    /// Maximum number of results
    #[arg(long, default_value = "0")]
    limit: i64,
    /// Get all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Get all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
    /// Revision to read at; 0 for the latest
    #[arg(long, default_value = "0")]
    rev: i64,
    /// Get only the keys
    #[arg(long)]
    keys_only: bool,
    /// Get only the key count, with --write-out=fields
    #[arg(long)]
    count_only: bool,
    /// Print only values, with --write-out=simple
    #[arg(long)]
    print_value_only: bool,
    /// Minimum create revision
    #[arg(long, default_value = "0")]
    min_create_rev: i64,
    /// Maximum create revision
    #[arg(long, default_value = "0")]
    max_create_rev: i64,
    /// Minimum mod revision
    #[arg(long, default_value = "0")]
    min_mod_rev: i64,
    /// Maximum mod revision
    #[arg(long, default_value = "0")]
    max_mod_rev: i64,
}

impl Get {
    /// Validates the arguments and builds the request.
    pub(crate) fn request(&self) -> Result<RangeRequest, Failure> {
        if self.args.is_empty() {
            return Err(Failure::bad_args(
                "get command needs one argument as key and an optional argument as range_end",
            ));
        }
        if self.keys_only && self.count_only {
            return Err(Failure::bad_args(
                "`--keys-only` and `--count-only` cannot be set at the same time, choose one",
            ));
        }

        let serializable = is_serializable(&self.consistency)?;
        let (key, range_end) = range(&self.args, self.prefix, self.from_key)?;
        let order = match self.order.to_uppercase().as_str() {
            "" => SortOrder::None,
            "ASCEND" => SortOrder::Ascend,
            "DESCEND" => SortOrder::Descend,
            _ => {
                return Err(Failure::new(
                    BAD_FEATURE,
                    format!("bad sort order {}", self.order),
                ));
            }
        };

        let target = match self.sort_by.to_uppercase().as_str() {
            "" | "KEY" => SortTarget::Key,
            "CREATE" => SortTarget::Create,
            "MODIFY" => SortTarget::Mod,
            "VALUE" => SortTarget::Value,
            "VERSION" => SortTarget::Version,
            _ => {
                return Err(Failure::new(
                    BAD_FEATURE,
                    format!("bad sort target {}", self.sort_by),
                ));
            }
        };

        for (name, min, max) in [
            ("CreateRev", self.min_create_rev, self.max_create_rev),
            ("ModRev", self.min_mod_rev, self.max_mod_rev),
        ] {
            if max > 0 && min > max {
                let text = format!("getMin{name}(={min}) > getMax{name}(={max})");
                return Err(Failure::new(BAD_FEATURE, text));
            }
        }

        // Ascending key order is the default.
        let order = match (order, target) {
            (SortOrder::Ascend, SortTarget::Key) => SortOrder::None,
            (order, _) => order,
        };

        Ok(RangeRequest {
            key,
            range_end,
            limit: self.limit,
            revision: self.rev.max(0),
            sort_order: order.into(),
            sort_target: target.into(),
            serializable,
            keys_only: self.keys_only,
            count_only: self.count_only,
            min_mod_revision: self.min_mod_rev.max(0),
            max_mod_revision: self.max_mod_rev.max(0),
            min_create_revision: self.min_create_rev.max(0),
            max_create_revision: self.max_create_rev.max(0),
        })
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = self.request()?;
        let response = session
            .repeatable(async |client| client.call(client.kv().range(request.clone())).await)
            .await?;
        let printer = session.printer;
        if self.count_only && printer.format != Format::Fields {
            return Err(Failure::bad_args(
                "--count-only is only for `--write-out=fields`",
            ));
        }
        if !self.print_value_only {
            return show_range(printer, &response);
        }

        if printer.format != Format::Simple {
            return Err(Failure::bad_args(
                "print-value-only is only for `--write-out=simple`",
            ));
        }

        let mut values = Vec::new();
        for kv in &response.kvs {
            printer.line(&kv.value, &mut values);
        }

        print(values)
    }
}

/// Parses `--consistency`.
pub(crate) fn is_serializable(consistency: &str) -> Result<bool, Failure> {
    match consistency {
        "l" => Ok(false),
        "s" => Ok(true),
        other => {
            let text = format!("unknown consistency flag {}", quote(other.as_bytes()));
            Err(Failure::new(BAD_FEATURE, text))
        }
    }
}

/// Returns the key and range end for one or two arguments.
fn range(args: &[OsString], prefix: bool, from_key: bool) -> Result<(Bytes, Bytes), Failure> {
    if prefix && from_key {
        return Err(Failure::bad_args(
            "`--prefix` and `--from-key` cannot be set at the same time, choose one",
        ));
    }

    let bytes = |index: usize| {
        args.get(index)
            .map(|arg| Bytes::copy_from_slice(arg.as_bytes()))
    };
    let key = bytes(0).unwrap_or_default();

    match bytes(1) {
        Some(_) if prefix || from_key => Err(Failure::bad_args(
            "too many arguments, only accept one argument when `--prefix` or `--from-key` is set",
        )),
        Some(end) => Ok((key, end)),
        None if (prefix || from_key) && key.is_empty() => Ok((ZERO, ZERO)),
        None if prefix => {
            let end = prefix_end(&key);
            Ok((key, end))
        }
        None if from_key => Ok((key, ZERO)),
        None => Ok((key, Bytes::new())),
    }
}

/// Returns the end of the range of all keys with this prefix.
pub(crate) fn prefix_end(prefix: &[u8]) -> Bytes {
    prefix_range_end(prefix).map_or(ZERO, Bytes::from)
}

#[derive(Args, Debug)]
pub(crate) struct Put {
    /// Key and value; the value is read from standard input if omitted. Use -- before a value that starts with -
    #[arg(value_name = "KEY [VALUE]")]
    args: Vec<OsString>,
    /// Lease to attach to the key, in hexadecimal
    #[arg(long, default_value = "0")]
    lease: String,
    /// Also print the previous key-value pair
    #[arg(long)]
    prev_kv: bool,
    /// Keep the current value
    #[arg(long)]
    ignore_value: bool,
    /// Keep the current lease
    #[arg(long)]
    ignore_lease: bool,
}

impl Put {
    /// Validates the arguments and builds the request, reading the value from standard input if necessary.
    pub(crate) fn request(self) -> Result<PutRequest, Failure> {
        const MISSING: &str = "put command needs 1 argument and input from stdin or 2 arguments";

        let mut args = self.args.into_iter().map(OsString::into_vec);
        let key = args.next().ok_or_else(|| Failure::bad_args(MISSING))?;
        let value = match (args.next(), self.ignore_value) {
            (Some(_), true) => {
                return Err(Failure::bad_args(
                    "put command needs only 1 argument when 'ignore-value' is set",
                ));
            }
            (None, true) => Vec::new(),
            (Some(value), false) => value,
            (None, false) => {
                let mut value = Vec::new();
                let read = io::stdin().lock().read_to_end(&mut value);
                match read {
                    Ok(1..) => value,
                    _ => return Err(Failure::bad_args(MISSING)),
                }
            }
        };

        let lease = parse_lease(&self.lease)
            .map_err(|e| Failure::bad_args(format!("bad lease ID ({e}), expecting ID in Hex")))?;
        Ok(PutRequest {
            key: key.into(),
            value: value.into(),
            lease,
            prev_kv: self.prev_kv,
            ignore_value: self.ignore_value,
            ignore_lease: self.ignore_lease,
        })
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = self.request()?;
        let client = session.connect().await?;
        client.check_size(&request)?;
        let response = client.call(client.kv().put(request)).await?;
        let printer = session.printer;
        printer.show(
            &response,
            || simple_put(printer, &response),
            |fields| Some(fields_put(fields, &response)),
        )
    }
}

/// Parses a hexadecimal lease ID.
pub(crate) fn parse_lease(text: &str) -> Result<i64, NumError> {
    i64::from_str_radix(text, 16).map_err(|e| NumError::new("ParseInt", text, &e))
}

#[derive(Args, Debug)]
pub(crate) struct Del {
    /// Key, and optional exclusive range end
    #[arg(value_name = "KEY [RANGE_END]")]
    args: Vec<OsString>,
    /// Delete all keys with the prefix KEY
    #[arg(long)]
    prefix: bool,
    /// Print the deleted key-value pairs
    #[arg(long)]
    prev_kv: bool,
    /// Delete all keys greater than or equal to KEY
    #[arg(long)]
    from_key: bool,
    /// Delete a range without the 2 s delay
    #[arg(long)]
    range: bool,
}

impl Del {
    /// Validates the arguments and builds the request. Without `--range`, a range deletion is delayed so that the user
    /// can cancel it.
    pub(crate) fn request(&self) -> Result<DeleteRangeRequest, Failure> {
        if self.args.is_empty() || self.args.len() > 2 {
            return Err(Failure::bad_args(
                "del command needs one argument as key and an optional argument as range_end",
            ));
        }

        let (key, range_end) = range(&self.args, self.prefix, self.from_key)?;
        if self.args.len() == 2 && !self.range {
            eprintln!(
                "Warning: Keys between {} and {} will be deleted. Please interrupt the command within next 2 seconds \
                 to cancel. You can provide `--range` flag to avoid the delay.",
                quote(&key),
                quote(&range_end)
            );
            std::thread::sleep(Duration::from_secs(2));
        }

        Ok(DeleteRangeRequest {
            key,
            range_end,
            prev_kv: self.prev_kv,
        })
    }

    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let request = self.request()?;
        let client = session.connect().await?;
        let response = client.call(client.kv().delete_range(request)).await?;
        let printer = session.printer;
        printer.show(
            &response,
            || simple_delete(printer, &response),
            |fields| Some(fields_delete(fields, &response)),
        )
    }
}

#[derive(Args, Debug)]
pub(crate) struct Compaction {
    /// Revision before which the history is compacted
    #[arg(value_name = "REVISION")]
    args: Vec<String>,
    /// Wait until the old revisions are removed
    #[arg(long)]
    physical: bool,
}

impl Compaction {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let [revision] = self.args.as_slice() else {
            return Err(Failure::bad_args("compaction command needs 1 argument"));
        };

        let parsed = revision.parse::<i64>();
        let revision =
            parsed.map_err(|e| Failure::error(NumError::new("ParseInt", revision, &e)))?;
        let request = CompactionRequest {
            revision,
            physical: self.physical,
        };
        let client = session.connect().await?;
        client.call(client.kv().compact(request)).await?;
        print(format!("compacted revision {revision}\n"))
    }
}

/// Prints a range response.
pub(crate) fn show_range(printer: Printer, response: &RangeResponse) -> Result<(), Failure> {
    printer.show(
        response,
        || simple_range(printer, response),
        |fields| Some(fields_range(fields, response)),
    )
}

pub(crate) fn simple_range(printer: Printer, response: &RangeResponse) -> Vec<u8> {
    let sizes = response
        .kvs
        .iter()
        .map(|kv| kv.key.len() + kv.value.len() + 2);
    let mut out = Vec::with_capacity(sizes.sum());
    for kv in &response.kvs {
        printer.key_value(kv, &mut out);
    }
    out
}

pub(crate) fn simple_put(printer: Printer, response: &PutResponse) -> Vec<u8> {
    let mut out = b"OK\n".to_vec();
    if let Some(kv) = &response.prev_kv {
        printer.key_value(kv, &mut out);
    }
    out
}

pub(crate) fn simple_delete(printer: Printer, response: &DeleteRangeResponse) -> Vec<u8> {
    let mut out = format!("{}\n", response.deleted).into_bytes();
    for kv in &response.prev_kvs {
        printer.key_value(kv, &mut out);
    }
    out
}

pub(crate) fn fields_range(fields: Fields, response: &RangeResponse) -> Fields {
    fields
        .header(response.header.as_ref())
        .each(&response.kvs, |fields, kv| fields.key_value("", kv))
        .line("More", response.more)
        .line("Count", response.count)
}

pub(crate) fn fields_put(fields: Fields, response: &PutResponse) -> Fields {
    fields
        .header(response.header.as_ref())
        .each(response.prev_kv.as_slice(), |fields, kv| {
            fields.key_value("Prev", kv)
        })
}

pub(crate) fn fields_delete(fields: Fields, response: &DeleteRangeResponse) -> Fields {
    fields
        .header(response.header.as_ref())
        .line("Deleted", response.deleted)
        .each(&response.prev_kvs, |fields, kv| {
            fields.key_value("Prev", kv)
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn computes_prefix_end() {
        assert_eq!(prefix_end(b"a/"), "a0");
        assert_eq!(prefix_end(b"a\xff"), "b");
        assert_eq!(prefix_end(b"\xff"), ZERO);
    }
}
