//! JSON with two spaces, as the SDK's CLI shows it.
//!
//! The text is not read into maps, so keys keep their order.

/// The same JSON with two spaces; none if the text is no JSON.
pub(crate) fn indented(text: &str) -> Option<String> {
    let mut reader = serde_json::Deserializer::from_str(text);
    let mut writer = serde_json::Serializer::pretty(Vec::new());
    serde_transcode::transcode(&mut reader, &mut writer).ok()?;
    reader.end().ok()?;
    String::from_utf8(writer.into_inner()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout() {
        #[track_caller]
        fn check(text: &str, expected: Option<&str>) {
            assert_eq!(indented(text).as_deref(), expected, "{text}");
        }
        check("[]", Some("[]"));
        check(" { } ", Some("{}"));
        check(r#"["a","b"]"#, Some("[\n  \"a\",\n  \"b\"\n]"));
        check(
            r#"{"b":1,"a":{"c":[ ],"d":[{}]}}"#,
            Some(
                "{\n  \"b\": 1,\n  \"a\": {\n    \"c\": [],\n    \"d\": [\n      {}\n    ]\n  }\n}",
            ),
        );
        check(
            r#"{"n":18446744073709551615,"x":1.0}"#,
            Some("{\n  \"n\": 18446744073709551615,\n  \"x\": 1.0\n}"),
        );
        check(r#""a \" { , : \\""#, Some(r#""a \" { , : \\""#));
        check("<html>", None);
        check("", None);
        check("[1", None);
        check("1 2", None);
    }

    #[test]
    fn what_was_laid_out_stays() {
        let text = r#"{"a":[1,{"b":"x, y: z"}],"c":null,"d":{}}"#;
        let once = indented(text).unwrap();
        assert_eq!(indented(&once).as_deref(), Some(once.as_str()));
        let value: serde_json::Value = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string_pretty(&value).unwrap(), once);
    }
}
