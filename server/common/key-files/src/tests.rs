use std::collections::BTreeMap;
use std::io::{self, BufRead};

use kvorum_test_support::{hostile_text, scaled, seeded_rng};

use crate::line::{ExportMarks, FileLine, is_blank};
use crate::syntax::Syntax;
use crate::{FAILED_EXPORT, FileError, Import, yaml};

/// Returns what a member reads from the upload of a file, and the warnings.
fn read(mut file: impl BufRead) -> Result<(Vec<FileLine>, Vec<String>), FileError> {
    let mut upload = Vec::new();
    let mut import = Import::new(&mut upload);
    crate::read(&mut file, &mut import)?;
    let warnings = import.into_warnings();

    let lines = upload
        .split(|byte| *byte == b'\n')
        .filter(|line| !is_blank(line));
    let keys = lines.map(|line| FileLine::parse(line).expect("valid").line);
    Ok((keys.collect(), warnings))
}

fn imported(file: &str) -> Vec<FileLine> {
    let start = &file[..file.floor_char_boundary(1000)];
    read(file.as_bytes())
        .unwrap_or_else(|error| panic!("{error}: {start:?}"))
        .0
}

fn json_line(line: &FileLine) -> String {
    line.to_json(ExportMarks::default())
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
            &write(json_line),
        ] {
            assert_eq!(imported(file), keys, "{file:?}");

            let failed = [
                &file.as_bytes()[..random.usize(..=file.len())],
                FAILED_EXPORT.as_bytes(),
            ]
            .concat();
            read(&failed[..]).expect_err("it has failed");
        }
        let end = random.usize(yaml::START.len()..export.len() - 1);
        read(&export.as_bytes()[..end]).expect_err("it is cut off");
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
        (
            "# c\n{\"a\": \"\\ud83d\\ude00\",\n b: 2, # c\n \"c\": 3,}",
            "😀|2|3",
        ),
        ("  'a': '1'\r\n  b: 2\r\n", "1|2"),
        ("# c\ra: 1\r'b': '2'\r", "1|2"),
        ("'a': '1'\n# c\r'b': '2'\n", "1|2"),
        ("'a': '1' # c\r'b': '2'\n", "1|2"),
        (
            "{\n \"count\": 1,\n \"header\": {},\n \"kvs\": [{\n\"key\": \"YQ==\",\n\"value\": \"MQ==\"}]}\n",
            "1",
        ),
        ("{}", ""),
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
        (
            r#"{"header":{},"kvs":[{"key":"YQ=="}],"more":true}"#,
            1,
            "only 1 of",
        ),
        (
            "{\"key\":\"YQ==\"}\n\n{\"key\":\"YQ==\"}",
            3,
            "repeated from line 1",
        ),
        ("# c\n'a': '1'\nb: 2\n'a': '3'\n", 4, "repeated from line 2"),
        ("'a': '1'\n  b: 2\n", 2, ""),
        ("'a': '1'\n- b\n", 2, ""),
        ("{\"a\": 1}\n{\"b\": 1}\n", 2, ""),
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
        let error = read(file.as_bytes()).expect_err(file);
        assert!(
            error.line == line && error.problem.contains(problem),
            "{file}: {error}"
        );
    }
}

#[test]
fn wrong_file_is_rejected_after_a_small_part() {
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
        ("a: 1\n", "\0", "line 2: this is not text"),
        ("a: 1\n", "b: 2\n", "line 3: b is repeated"),
        ("a: 1\n", "id,name,price\n", "line "),
        ("a: 1\n[", "1,", "nested"),
        ("a: 1\nb: # c\n  &x [", "1,", "line 2: a value is nested"),
        ("'a': '1'\n", "'b': '2'\n", "line 3: b is repeated"),
        ("{\"a\": 1, \"b\": [", "1,", "nested"),
        ("{\"a\": 1, [", "1,", "nested"),
        (
            "{\"key\":\"YQ==\"}\n",
            "{}\n",
            "line 2: expected one JSON object",
        ),
        ("{\"header\":{},\"kvs\":[", r#"{"key":"YQ=="},"#, "repeated"),
    ] {
        let file = start.to_owned() + &repeated.repeat((1 << 20) / repeated.len());
        let mut unread = file.as_bytes();
        let error = read(&mut unread).expect_err(repeated).to_string();
        assert!(error.contains(problem), "{start}{repeated}: {error}");
        assert!(unread.len() > file.len() / 2, "{start}{repeated}");
    }
}

#[test]
fn large_files_survive_the_borders_of_pieces() {
    let mut random = seeded_rng();
    let value = |number: usize| match number {
        700 => "[ä,😀]'".repeat(27_000),
        900 => "{\n😀\n".repeat(38_000),
        _ => "{😀\"".repeat(random.usize(..40)),
    };
    let pairs = Vec::from_iter(
        (0..1500)
            .map(|number| format!("/{number}"))
            .zip((0..).map(value)),
    );
    let keys = Vec::from_iter(pairs.iter().map(|(key, value)| FileLine {
        key: key.clone().into(),
        value: value.clone().into(),
        lease: 0,
    }));

    let write = |entry: fn(&FileLine) -> String| String::from_iter(keys.iter().map(entry));
    let entries = pairs
        .iter()
        .map(|(key, value)| format!("\"{key}\": {}", serde_json::json!(value)));
    let entries = Vec::from_iter(entries).join(", ");
    let list = write(json_line).trim().replace('\n', ",");

    for file in [
        write(|key| yaml::entry(key, true)),
        write(|key| yaml::entry(key, false)),
        write(json_line),
        format!("%YAML 1.2\n---\n{}", write(|key| yaml::entry(key, true))),
        format!("{{{entries}}}"),
        format!("{{ # not JSON\n{entries}}}"),
        format!(r#"{{"header":{{}},"kvs":[{list}],"count":1500}}"#),
    ] {
        assert!(
            imported(&file) == keys,
            "{}",
            &file[..file.floor_char_boundary(40)]
        );
    }
}

#[test]
fn number_survives_the_border_of_a_piece() {
    let entries = Vec::from_iter((0..10_000).map(|number| format!("\"{number}\":-1.5e+10")));
    for padding in 0..16 {
        let file = format!(
            "{{{}{},\"z\":\"\\ud83d\\ude00\"}}",
            " ".repeat(padding),
            entries.join(",")
        );
        let keys = imported(&file);
        assert_eq!(
            keys.iter().filter(|line| line.value == b"-1.5e+10").count(),
            10_000
        );
    }
}

#[test]
fn keys_that_are_not_remembered_must_be_sorted() {
    let check = |mut file: &[u8]| {
        let mut upload = io::sink();
        let mut import = Import::new(&mut upload);
        import.remembered_max = 2;
        crate::read(&mut file, &mut import).map_err(|error| error.line)
    };

    assert_eq!(check(b"b: 1\na: 1\nc: 1\nd: 1\n"), Ok(()));
    assert_eq!(check(b"b: 1\na: 1\nc: 1\nc: 1\n"), Err(4));
    assert_eq!(check(b"b: 1\na: 1\nc: 1\na: 1\n"), Err(4));
}

#[test]
fn warnings_name_a_bounded_number_of_keys() {
    let entries =
        (0..150).map(|number| format!("'{number}.json': 'x'\n# leased: 'l{number}': ''\n"));
    let (_, warnings) = read(String::from_iter(entries).as_bytes()).expect("it is valid");

    assert!(warnings[0].ends_with("l99, and 50 more"), "{}", warnings[0]);
    assert!(warnings[1].starts_with("0.json is not valid JSON"));
    assert_eq!(warnings[101..], ["50 more files are not valid"]);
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

    let few = read(file(3).as_bytes()).expect("it is small");
    assert_eq!(few.0[3].value.len(), 100_000);

    let many = read(file(200).as_bytes()).map(drop);
    let error = many.expect_err("it expands to 20 MB").to_string();
    assert!(error.contains("aliases"), "{error}");
}
