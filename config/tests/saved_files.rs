//! Tests that the example options files parse to the same options however an editor has saved them,
//! or are refused with the position of the error.

use etcd_config::GivenOptions;
use etcd_config::load::Origin;

const EXAMPLES: [&str; 4] = [
    include_str!("../examples/production-dcos.json"),
    include_str!("../examples/production-mesos.json"),
    include_str!("../examples/small-mesos.json"),
    include_str!("../examples/tuning.json"),
];

fn parse(file: impl AsRef<[u8]>) -> Result<serde_json::Value, String> {
    match GivenOptions::parse(file.as_ref(), &Origin::File("options.json".into())) {
        Ok(options) => Ok(options.to_json()),
        Err(errors) => Err(errors.to_string()),
    }
}

#[test]
fn marks_line_ends_comments_and_trailing_commas_change_nothing() {
    for example in EXAMPLES {
        let expected = parse(example).expect("a valid example");
        let commented =
            example.replace("{\n", "{ // größer\n  /* \"a\": 1,\n  */ # \"b\n");
        for variant in [
            format!("\u{feff}{example}"),
            example.replace('\n', "\r\n"),
            example.replace("  ", "\t"),
            example.replace("\n  }", ",\n  }"),
            commented.replace('\n', "\r\n"),
            commented.replace('\n', "\r"),
        ] {
            assert_eq!(parse(&variant).as_ref(), Ok(&expected), "{variant:?}");
        }
    }
}

#[test]
fn other_encodings_are_refused() {
    for example in EXAMPLES {
        let utf16: Vec<u8> = example.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let marked_utf16 = [b"\xff\xfe", utf16.as_slice()].concat();
        let latin1 = [b"\n// gr\xfcn\n", example.as_bytes()].concat();
        for (variant, line) in [(utf16, 1), (marked_utf16, 1), (latin1, 2)] {
            let error = parse(variant).expect_err("not UTF-8");
            assert!(
                error.contains(&format!("options.json: line {line} is not UTF-8")),
                "{error}"
            );
        }
    }
}

#[test]
fn broken_json_is_refused_with_its_file_line_and_column() {
    let example =
        format!("\u{feff}/* one\ntwo */\n{}", EXAMPLES[3]).replace('\n', "\r\n");
    for (right, wrong, position) in [
        ("\"etcd\"", "'etcd'", "4:3"),
        ("150,", "/150,", "5:27"),
        ("1500", "1,500", "6:27"),
    ] {
        let error = parse(example.replace(right, wrong)).expect_err(wrong);
        assert!(
            error.starts_with(&format!("options.json:{position}: invalid JSON")),
            "{error}"
        );
    }
}

/// Enabling etcd's auto-compaction replaces the scheduler's compaction, and can lose keys
/// (etcd#22376).
#[test]
fn no_example_enables_the_compaction_of_etcd() {
    for example in EXAMPLES {
        assert!(!example.contains("auto_compaction"), "{example}");
    }
}
