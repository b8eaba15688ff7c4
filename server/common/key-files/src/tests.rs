use std::collections::BTreeMap;

use kvorum_test_support::{hostile_text, scaled, seeded_rng};

use crate::line::{FileLine, is_blank};
use crate::syntax::Syntax;
use crate::{FAILED_EXPORT, Import, yaml};

/// Returns what a member reads from the upload of a file.
fn imported(file: &str) -> Vec<FileLine> {
    let import = Import::read(file.as_bytes()).unwrap_or_else(|error| panic!("{error}: {file:?}"));
    let lines = import
        .upload
        .split(|byte| *byte == b'\n')
        .filter(|line| !is_blank(line));
    let uploaded = Vec::from_iter(lines.map(|line| FileLine::parse(line).expect("valid").line));
    assert_eq!(uploaded, import.entries);
    uploaded
}

#[test]
fn any_keys_survive_each_format_and_no_part_of_an_export_imports() {
    let mut random = seeded_rng();
    for _ in 0..scaled(2000) {
        let pairs = BTreeMap::from_iter(
            (0..3).map(|_| (hostile_text(&mut random), hostile_text(&mut random))),
        )
        .into_iter()
        .filter(|(key, _)| !key.is_empty());
        let keys = Vec::from_iter(pairs.map(|(key, value)| FileLine {
            key,
            value,
            lease: 0,
        }));
        let write = |entry: fn(&FileLine) -> String| String::from_iter(keys.iter().map(entry));
        let blocks = write(|key| yaml::entry(key, true));
        let export = [yaml::START, &blocks, yaml::END].concat();

        for file in [
            &export,
            &blocks,
            &write(|key| yaml::entry(key, false)),
            &write(FileLine::to_json),
        ] {
            assert_eq!(imported(file), keys, "{file:?}");

            // A short start without a line break is not checked by the commands.
            let start = &file[..file.floor_char_boundary(random.usize(..=file.len()))];
            if start.contains('\n') {
                assert_eq!(Import::check_start(start), Ok(()), "{start:?}");
            }

            let failed = [
                &file.as_bytes()[..random.usize(..=file.len())],
                FAILED_EXPORT.as_bytes(),
            ]
            .concat();
            Import::read(&failed).expect_err("it has failed");
        }
        let end = random.usize(yaml::START.len()..export.len() - 1);
        Import::read(&export.as_bytes()[..end]).expect_err("it is cut off");
    }
}

#[test]
fn takes_scalars_as_written() {
    for (file, expected) in [
        (
            "\u{feff}---\na: 0755\nb: 1.10\nc: no\nd:\ne: ~\nf: &x y\ng: *x\n",
            "0755|1.10|no||~|y|y",
        ),
        (
            r#"{"count": 1.10, "header": "\ud83d\ude00", "c": null}"#,
            "1.10|😀|null",
        ),
        ("---\n# nothing\n", ""),
    ] {
        let values = Vec::from_iter(imported(file).into_iter().map(|line| line.value));
        assert_eq!(String::from_utf8_lossy(&values.join(&b'|')), expected);
    }
}

#[test]
fn rejects_doubtful_files_with_their_line() {
    for (file, line, problem) in [
        ("a: 1\nb:\n  c: 2\n", 2, "nested"),
        ("{\n\"a\": 1,\n\"b\": [2]}", 3, "nested"),
        ("a: 1\nb: 2\n'a': 3\n", 3, "repeated from line 1"),
        ("{\"a\": 1,\n\"a\": 2}", 2, "repeated"),
        ("a: 1\n---\nb: 2\n", 3, "one map"),
        ("---\n# kvorum export\na: 1\n", 3, "cut off"),
        ("- a\n", 1, "one map"),
        (
            r#"[ {"key": "a", "flags": 0, "value": "MQ=="} ]"#,
            1,
            "consul kv export",
        ),
        (
            r#"[{"LockIndex":0,"Key":"a","Value":"MQ=="}]"#,
            1,
            "Consul's HTTP API",
        ),
        (
            r#"{"header":{"revision":"2"},"kvs":[{"key":"YQ=="}]}"#,
            1,
            "JSON gateway",
        ),
        ("{\"header\":{}}\n{\"header\":{}}\n", 2, "several outputs"),
        (
            "{\"key\":\"YQ==\"}\n{\"key\":\"Yg==\",}",
            2,
            "one JSON object",
        ),
        ("a: !vault x\n", 1, "tag"),
        ("a: 1\n\0b: 2\n", 2, "not text"),
        (r#"{"key":"/app/log","value":"info"}"#, 1, "base64"),
        (r#"{"key":"/app/log.level","value":"info"}"#, 1, "base64"),
        (
            r#"{"INCOMPLETE": "the export failed here"}"#,
            1,
            "export failed",
        ),
    ] {
        let error = Import::read(file.as_bytes()).expect_err(file);
        assert!(
            error.line == line && error.problem.contains(problem),
            "{file}: {error}"
        );
    }
}

#[test]
fn start_of_a_wrong_file_is_rejected() {
    for (start, repeated, problem) in [
        ("", "\0", "not text"),
        ("", "id,name,price\n", "one map"),
        ("", "INSERT INTO t VALUES (1);\n", "one map"),
        ("[", "1,", "one map"),
        ("", "- ", "one map"),
        ("items:\n", "- a: 1\n", "nested"),
        ("{\"items\": [\n", "{\"a\": 1},\n", "nested"),
        ("", "{\"level\": \"info\"}\n", "line "),
        ("[", r#"{"key":"a","flags":0,"value":""},"#, "consul"),
    ] {
        let start = start.to_owned() + &repeated.repeat(1000);
        let error = Import::check_start(&start).expect_err(repeated);
        assert!(error.to_string().contains(problem), "{repeated}: {error}");
    }
}

#[test]
fn start_of_a_valid_file_is_accepted() {
    for (start, repeated) in [
        ("{", r#""a": "\ud83d\ude00", "#),
        ("{\n", "  \"a\": \"b\",\n"),
        ("{\"key\":\"YQ==\",\"value\":\"", "AAAA"),
        (
            "{\"header\":{\"revision\":2},\"kvs\":[",
            r#"{"key":"YQ=="},"#,
        ),
        ("'a': '", "b"),
        ("a: !!binary A", "AAAA"),
        ("a: \"\n", "  b\\r\\n\\\n"),
        ("", "# comment\n"),
    ] {
        let start = start.to_owned() + &repeated.repeat(1000);
        assert_eq!(Import::check_start(&start), Ok(()), "{repeated}");
    }
}

#[test]
fn syntax_follows_the_name_or_a_structured_value() {
    assert_eq!(Syntax::of_name(b"/a/b.YML"), Some(Syntax::Yaml));
    assert_eq!(Syntax::of_name(b"/a.json/b"), None);
    assert_eq!(Syntax::of_value(b" [1]"), Some(Syntax::Json));
    assert_eq!(Syntax::of_value(b"# c\na: 1"), Some(Syntax::Yaml));
    assert_eq!(Syntax::of_value(b"17"), None);

    let line =
        |syntax: Syntax, text: &str| syntax.check(text.as_bytes()).map_err(|error| error.line);
    assert_eq!(line(Syntax::Json, "{\n\"a\": }"), Err(2));
    assert_eq!(line(Syntax::Yaml, "a:\n  b: 1\n c: 2\n"), Err(3));
    assert_eq!(line(Syntax::Yaml, "a: {a: a}\nb: [a, a]\na: 2\n"), Err(3));
    assert_eq!(line(Syntax::Yaml, &"- ".repeat(200)), Err(1));
    assert_eq!(line(Syntax::Yaml, "a: 1\n---\nb: !Ref c\n"), Ok(()));
}

#[test]
fn aliases_expand_within_a_bound() {
    let file = |aliases: usize| {
        let lines = (0..aliases).map(|number| format!("k{number}: *v\n"));
        format!("k: &v {}\n", "x".repeat(100_000)) + &String::from_iter(lines)
    };

    let few = crate::Import::read(file(3).as_bytes()).expect("it is small");
    assert_eq!(few.entries[3].value.len(), 100_000);

    let many = crate::Import::read(file(200).as_bytes()).map(drop);
    let error = many.expect_err("it expands to 20 MB").to_string();
    assert!(error.contains("aliases"), "{error}");
}
