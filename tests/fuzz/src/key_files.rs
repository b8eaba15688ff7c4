//! The files of `kvorum keys import` and `export`. Each input is used twice: as a file to import, and as a key to export.

use std::slice;

use kvorum_key_files::line::{ExportMarks, FileLine, is_blank};
use kvorum_key_files::syntax::Syntax;
use kvorum_key_files::{FileError, Import, yaml};

pub(crate) fn run(bytes: &[u8]) {
    drop(import(bytes));

    if let Some(syntax) = Syntax::of_value(bytes) {
        assert_eq!(syntax.check(bytes), Ok(()));
    }

    // The key ends at the first equals sign.
    let mut parts = bytes.splitn(2, |byte| *byte == b'=');
    let line = FileLine {
        key: parts.next().unwrap_or_default().to_vec(),
        value: parts.next().unwrap_or_default().to_vec(),
        lease: 0,
    };
    if !line.key.is_empty() {
        export(&line);
    }
}

/// Returns the keys that a member reads from the upload of a file. It must be able to read each line.
fn import(mut file: &[u8]) -> Result<Vec<FileLine>, FileError> {
    let mut upload = Vec::new();
    kvorum_key_files::read(&mut file, &mut Import::new(&mut upload))?;

    let lines = upload.split(|byte| *byte == b'\n');
    let parse = |line| FileLine::parse(line).expect("a member reads it").line;
    Ok(lines.filter(|line| !is_blank(line)).map(parse).collect())
}

/// Each format must give back the exact bytes.
fn export(line: &FileLine) {
    let as_yaml =
        |is_multiline| [yaml::START, &yaml::entry(line, is_multiline), yaml::END].concat();

    for file in [
        line.to_json(ExportMarks::default()),
        as_yaml(false),
        as_yaml(true),
    ] {
        let imported = import(file.as_bytes());
        assert_eq!(imported.as_deref(), Ok(slice::from_ref(line)), "{file:?}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    [
        "# kvorum export\n'/a.yaml': |2+\n   b: [1, {c: d}]\n\n? \"/b\"\n: !!binary 'AAE='\n# end of the export\n",
        "\u{feff}%YAML 1.2\n---\na: &x 0755\nb: *x\nc: >-\n  folded\n  text\nd: !!str ~\n...\n",
        "'/a': 'it''s'\n\"/b\": \"\\n\" # comment\n",
        r#"{"/a.json": "{\"b\": 1}", "/b": 1.10, "/c": "\ud83d\ude00"}"#,
        "{\"key\":\"L2E=\",\"value\":\"Yg==\",\"lease\":7}\n{\"key\":\"AAEC\",\"binary\":true}\n",
        r#"{"header":{"revision":2},"kvs":[{"key":"L2E=","mod_revision":2,"value":"Yg=="}],"count":1}"#,
        "/a= indented\n\tline\n---\n\n",
        "/a=first\r\n second\u{2028}\r\n",
    ]
    .map(Vec::from)
    .to_vec()
}
