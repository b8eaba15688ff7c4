//! `txn`: reads comparisons and requests from standard input and executes them as one transaction.

use std::ffi::OsString;
use std::io::{self, BufRead};
use std::os::unix::ffi::OsStringExt as _;

use clap::{Args, Parser};
use kvorum_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::response_op::Response;
use kvorum_proto::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};

use crate::commands::keys::{self, Del, Get, Put};
use crate::failure::{Failure, INVALID_INPUT};
use crate::output::go_text::{split_words, unquote};
use crate::output::printer::{Fields, Printer, print};
use crate::session::Session;

const HELP: &str = "\
Standard input has three sections, each terminated by an empty line:
  comparisons     value(\"key\") = \"text\"; also mod, create, version and lease, with <, >, = and !=
  requests (get, put, del) if all comparisons are true
  requests if any comparison is false";

#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(crate) struct Txn {
    #[arg(hide = true)]
    args: Vec<OsString>,
    /// Prompt for each section
    #[arg(short, long)]
    interactive: bool,
}

impl Txn {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        if !self.args.is_empty() {
            return Err(Failure::bad_args("txn command does not accept argument"));
        }

        let request = TxnRequest {
            compare: self.read("compares:", parse_comparison)?,
            success: self.read("success requests (get, put, del):", parse_request)?,
            failure: self.read("failure requests (get, put, del):", parse_request)?,
        };
        let client = session.connect().await?;
        client.check_size(&request)?;

        let response = client.call(client.kv().txn(request)).await?;
        let printer = session.printer;
        printer.show(
            &response,
            || simple(printer, &response),
            |fields| Some(fields_txn(fields, &response)),
        )
    }

    /// Reads the lines of one section.
    fn read<T>(
        &self,
        title: &str,
        parse: fn(&str) -> Result<T, Failure>,
    ) -> Result<Vec<T>, Failure> {
        if self.interactive {
            print(format!("{title}\n"))?;
        }

        let mut items = Vec::new();
        loop {
            let mut line = String::new();
            let read = io::stdin().lock().read_line(&mut line);
            read.map_err(|e| Failure::new(INVALID_INPUT, e))?;
            if !line.ends_with('\n') {
                return Err(Failure::new(INVALID_INPUT, "EOF"));
            }

            match line.trim() {
                "" => return Ok(items),
                line => items.push(parse(line)?),
            }
        }
    }
}

fn parse_comparison(line: &str) -> Result<Compare, Failure> {
    let malformed = || Failure::new(INVALID_INPUT, format!("malformed comparison: {line}"));
    let (target, rest) = line.split_once('(').ok_or_else(malformed)?;
    let (key, rest) = unquote(rest).ok_or_else(malformed)?;
    let rest = rest.strip_prefix(')').ok_or_else(malformed)?.trim_start();
    let (operator, value) = rest.split_once(' ').ok_or_else(malformed)?;
    let (value, _) = unquote(value.trim_start()).ok_or_else(malformed)?;
    let result = match operator {
        "=" => CompareResult::Equal,
        "!=" => CompareResult::NotEqual,
        ">" => CompareResult::Greater,
        "<" => CompareResult::Less,
        _ => return Err(malformed()),
    };

    let number = |radix| {
        let number = std::str::from_utf8(&value)
            .ok()
            .and_then(|number| i64::from_str_radix(number, radix).ok());
        let text = format!("invalid txn compare request: {line}");
        number.ok_or_else(|| Failure::new(INVALID_INPUT, text))
    };
    let (target, union) = match target {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number(10)?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number(10)?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number(10)?)),
        "val" | "value" => (
            CompareTarget::Value,
            TargetUnion::Value(value.clone().into()),
        ),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(number(16)?)),
        unknown => {
            let text = format!("malformed comparison: {line} (unknown target {unknown})");
            return Err(Failure::new(INVALID_INPUT, text));
        }
    };

    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        target_union: Some(union),
        ..Default::default()
    })
}

/// One request line of a transaction.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
enum Line {
    Get(Get),
    Put(Put),
    Del(Del),
}

fn parse_request(line: &str) -> Result<RequestOp, Failure> {
    let invalid = || Failure::new(INVALID_INPUT, format!("invalid txn request: {line}"));
    let words = split_words(line).ok_or_else(invalid)?;
    if words.len() < 2 {
        let text = format!("invalid txn compare request: {line}");
        return Err(Failure::new(INVALID_INPUT, text));
    }

    let words = words.into_iter().map(OsString::from_vec);
    let parsed: Line = crate::flags::parse(words).map_err(|_| invalid())?;
    let request = match parsed {
        Line::Get(get) => Request::RequestRange(get.request()?),
        Line::Put(put) => Request::RequestPut(put.request()?),
        Line::Del(del) => Request::RequestDeleteRange(del.request()?),
    };
    Ok(RequestOp {
        request: Some(request),
    })
}

fn simple(printer: Printer, response: &TxnResponse) -> Vec<u8> {
    let mut out = if response.succeeded {
        b"SUCCESS\n".to_vec()
    } else {
        b"FAILURE\n".to_vec()
    };
    for op in &response.responses {
        out.push(b'\n');
        out.extend(match &op.response {
            Some(Response::ResponseRange(response)) => keys::simple_range(printer, response),
            Some(Response::ResponsePut(response)) => keys::simple_put(printer, response),
            Some(Response::ResponseDeleteRange(response)) => keys::simple_delete(printer, response),
            // The input syntax has no nested transactions.
            Some(Response::ResponseTxn(_)) | None => Vec::new(),
        });
    }

    out
}

fn fields_txn(fields: Fields, response: &TxnResponse) -> Fields {
    fields
        .header(response.header.as_ref())
        .line("Succeeded", response.succeeded)
        .each(&response.responses, |fields, op| match &op.response {
            Some(Response::ResponseRange(response)) => keys::fields_range(fields, response),
            Some(Response::ResponsePut(response)) => keys::fields_put(fields, response),
            Some(Response::ResponseDeleteRange(response)) => keys::fields_delete(fields, response),
            Some(Response::ResponseTxn(_)) | None => fields,
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_comparisons_and_requests() {
        let compare = parse_comparison(r#"value("a b") != "\x01""#).expect("well formed");
        assert_eq!(compare.key, "a b");
        assert_eq!(
            compare.target_union,
            Some(TargetUnion::Value("\x01".into()))
        );

        let lease = parse_comparison(r#"lease("a") = "1f""#).expect("well formed");
        assert_eq!(lease.target_union, Some(TargetUnion::Lease(31)));
        for line in [
            "a",
            "mod(a) > 1",
            r#"mod("a") ~ "1""#,
            r#"mod("a") > "x""#,
            r#"x("a") = "1""#,
        ] {
            let error = parse_comparison(line).expect_err(line);
            assert_eq!(error.code, INVALID_INPUT, "{line}");
        }

        let put = parse_request(r#"put a "x y" --prev-kv"#).expect("well formed");
        assert!(
            matches!(put.request, Some(Request::RequestPut(put)) if put.prev_kv && put.value == "x y")
        );
        assert!(parse_request("watch a").is_err());
    }
}
