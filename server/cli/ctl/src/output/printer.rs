//! Prints responses in the `--write-out` formats.

use std::fmt::{Display, Write as _};
use std::io::{self, BufWriter, IsTerminal as _, Write as _};

use kvorum_proto::etcdserverpb::ResponseHeader;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_types::visible_lines;
use prost::Name;

use crate::failure::{BAD_FEATURE, Failure};
use crate::output::go_text::{escape_byte, push_quoted};
use crate::output::json;

/// Output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Simple,
    Json,
    Table,
    Fields,
    Protobuf,
}

const FORMATS: [(&str, Format); 5] = [
    ("simple", Format::Simple),
    ("json", Format::Json),
    ("table", Format::Table),
    ("fields", Format::Fields),
    ("protobuf", Format::Protobuf),
];

/// Writes responses to standard output.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Printer {
    pub(crate) format: Format,
    /// Print bytes and IDs in hexadecimal.
    pub(crate) hex: bool,
    /// A terminal would act on control bytes in a key or a value.
    is_terminal: bool,
}

impl Printer {
    /// Creates a printer for the named format.
    pub(crate) fn new(format: &str, hex: bool) -> Result<Self, Failure> {
        let known = FORMATS.iter().find(|(name, _)| *name == format);
        let format = known
            .map(|(_, format)| *format)
            .ok_or_else(|| Failure::new(BAD_FEATURE, "unsupported output format"))?;
        Ok(Self {
            format,
            hex,
            is_terminal: io::stdout().is_terminal(),
        })
    }

    /// Prints a response that has no table format. `simple` and `fields` render those two formats; `fields` returns
    /// `None` if the response does not support it.
    pub(crate) fn show<M: Name, T: Into<Vec<u8>>>(
        self,
        message: &M,
        simple: impl FnOnce() -> T,
        fields: impl FnOnce(Fields) -> Option<Fields>,
    ) -> Result<(), Failure> {
        match self.format {
            Format::Simple if self.is_terminal => {
                let text: Vec<u8> = simple().into();
                print(visible_lines(&text))
            }
            Format::Simple => print(simple().into()),
            Format::Json => print_json(message),
            Format::Protobuf => print(message.encode_to_vec()),
            Format::Table => Err(self.unsupported()),
            Format::Fields => match fields(self.fields()) {
                Some(fields) => print(fields.text),
                None => Err(self.unsupported()),
            },
        }
    }

    /// Returns an empty builder for the `fields` format.
    pub(crate) fn fields(self) -> Fields {
        Fields {
            text: String::new(),
            prefix: "",
            hex: self.hex,
        }
    }

    /// Returns the error for a response that does not support the selected format.
    pub(crate) fn unsupported(self) -> Failure {
        let name = FORMATS
            .iter()
            .find(|(_, format)| *format == self.format)
            .map_or("this", |(name, _)| name);
        Failure::new(
            BAD_FEATURE,
            format!("{name} not supported as output format"),
        )
    }

    /// Appends the key and the value on separate lines.
    pub(crate) fn key_value(self, kv: &KeyValue, out: &mut Vec<u8>) {
        self.line(&kv.key, out);
        self.line(&kv.value, out);
    }

    /// Appends a line with these bytes.
    pub(crate) fn line(self, bytes: &[u8], out: &mut Vec<u8>) {
        if self.hex {
            for byte in bytes {
                out.extend_from_slice(&escape_byte(*byte));
            }
        } else if self.is_terminal {
            out.extend(visible_lines(bytes).into_bytes())
        } else {
            out.extend_from_slice(bytes)
        }
        out.push(b'\n');
    }
}

/// Writes to standard output and flushes it.
pub(crate) fn print(text: impl AsRef<[u8]>) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_ref())?;
    Ok(out.flush()?)
}

fn print_json(message: &impl Name) -> Result<(), Failure> {
    let mut out = BufWriter::with_capacity(1 << 16, io::stdout().lock());
    json::write_message(&mut out, message)?;
    out.write_all(b"\n")?;
    Ok(out.flush()?)
}

/// Builder for the `fields` format, which has one line per field.
pub(crate) struct Fields {
    pub(crate) text: String,
    /// What precedes each name.
    prefix: &'static str,
    hex: bool,
}

impl Fields {
    /// Appends a field.
    pub(crate) fn line(mut self, name: &str, value: impl Display) -> Self {
        self.push_name(name);
        writeln!(self.text, "{value}").expect("a string has space");
        self
    }

    /// Appends a field with a quoted value.
    pub(crate) fn quoted(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        self.push_name(name);
        push_quoted(&mut self.text, value.as_ref());
        self.end()
    }

    fn push_name(&mut self, name: &str) {
        self.text.extend(["\"", self.prefix, name, "\" : "]);
    }

    /// Appends a member or cluster ID.
    pub(crate) fn id(self, name: &str, id: u64) -> Self {
        if self.hex {
            self.line(name, format_args!("{id:x}"))
        } else {
            self.line(name, id)
        }
    }

    /// Appends a lease ID.
    pub(crate) fn lease(self, name: &str, id: i64) -> Self {
        if self.hex {
            self.line(name, format_args!("{id:016x}"))
        } else {
            self.line(name, id)
        }
    }

    /// Appends a response header.
    pub(crate) fn header(self, header: Option<&ResponseHeader>) -> Self {
        let header = header.copied().unwrap_or_default();
        let fields = self
            .id("ClusterID", header.cluster_id)
            .id("MemberID", header.member_id);
        let fields = match header.revision {
            1.. => fields.line("Revision", header.revision),
            _ => fields,
        };
        fields.line("RaftTerm", header.raft_term)
    }

    /// Appends a key-value pair, with `prefix` prepended to the field names.
    pub(crate) fn key_value(self, prefix: &'static str, kv: &KeyValue) -> Self {
        let fields = Self { prefix, ..self }
            .quoted("Key", &kv.key)
            .line("CreateRevision", kv.create_revision)
            .line("ModRevision", kv.mod_revision)
            .line("Version", kv.version)
            .quoted("Value", &kv.value)
            .lease("Lease", kv.lease);
        Self {
            prefix: "",
            ..fields
        }
    }

    /// Appends each element of a list.
    pub(crate) fn each<T>(self, list: &[T], append: impl Fn(Self, &T) -> Self) -> Self {
        list.iter().fold(self, append)
    }

    /// Appends an empty line.
    pub(crate) fn end(mut self) -> Self {
        self.text.push('\n');
        self
    }
}
