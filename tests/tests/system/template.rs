//! The package's template, rendered by mustache.java itself. DC/OS uses that library.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::process::Command;

use etcd_local::setup::zookeeper;
use etcd_universe::mustache::{self, Cosmos};
use etcd_universe::{release, schema};
use serde_json::{Value, json};

/// What templates may have, in the few ways in which they can go wrong.
const SAMPLES: [&str; 8] = [
    "{{a.b}} {{{a.b}}} [{{missing}}{{a.c}}{{empty}}]",
    "{{whole}} {{part}} {{tiny}} {{large}} {{zero}} {{yes}}",
    "{{#yes}}1{{/yes}}{{#no}}2{{/no}}{{#zero}}3{{/zero}}{{#empty}}4{{/empty}}",
    "{{^yes}}1{{/yes}}{{^no}}2{{/no}}{{^nothing}}3{{/nothing}}{{^missing}}4{{/missing}}",
    "{{#list}}{{.}},{{/list}}",
    "{{#a}}{{b}}{{/a}}",
    "a\n  {{#yes}}\n  b\n  {{/yes}}\nc\n",
    "{\n{{! a comment }}\n  {{#no}}\n  \"x\": 1,\n  {{/no}}\n  \"y\": 2\n}\n",
];

/// The value as BeanShell builds it. DC/OS hands whole numbers over as such.
fn beanshell(value: &Value, script: &mut String, names: &mut usize) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(value) => format!("new Boolean({value})"),
        Value::Number(number) => match number.as_f64() {
            Some(double) if double.fract() != 0.0 => format!("new Double(\"{double}\")"),
            _ => format!("new Long(\"{:.0}\")", number.as_f64().unwrap()),
        },
        // Escaped for JSON, as DC/OS does, and once more for the script.
        Value::String(_) => {
            let escaped = value.to_string();
            Value::from(&escaped[1..escaped.len() - 1]).to_string()
        }
        Value::Array(items) => {
            // DC/OS hands over what is in a list as JSON.
            let items: Vec<String> = items
                .iter()
                .map(|item| match item {
                    Value::String(_) => Value::from(item.to_string()).to_string(),
                    _ => beanshell(item, script, names),
                })
                .collect();
            let name = next(names);
            writeln!(script, "{name} = new ArrayList();").unwrap();
            for item in items {
                writeln!(script, "{name}.add({item});").unwrap();
            }
            name
        }
        Value::Object(fields) => {
            let fields: BTreeMap<&String, String> = fields
                .iter()
                .map(|(key, value)| (key, beanshell(value, script, names)))
                .collect();
            let name = next(names);
            writeln!(script, "{name} = new HashMap();").unwrap();
            for (key, value) in fields {
                writeln!(script, "{name}.put(\"{key}\", {value});").unwrap();
            }
            name
        }
    }
}

fn next(names: &mut usize) -> String {
    *names += 1;
    format!("v{names}")
}

/// The defaults of the package with other values for some options.
fn context(changed: &Value) -> Value {
    let schema = schema::schema();
    let mut context = json!({"resource": {"assets": {"uris": {
        "scheduler": "http://h/s", "executor": "http://h/e", "etcd": "http://h/etcd.tgz",
    }}}});
    for (section, options) in schema["properties"].as_object().unwrap() {
        for (option, row) in options["properties"].as_object().unwrap() {
            context[section][option] = row["default"].clone();
        }
    }
    etcd_universe::render::merged(context, changed)
}

#[test]
fn it_is_the_same_as_with_mustache_java() {
    let cache = etcd_local::cache_directory().unwrap();
    let java = zookeeper::ensure(&cache, &|step| eprintln!("{step}")).unwrap();
    let small = json!({
        "a": {"b": "x\"y<&>\\"}, "empty": "", "zero": 0, "yes": true, "no": false,
        "list": ["p", "q"], "nothing": [], "whole": 1.0, "part": 0.1, "tiny": 1e-7,
        "large": 1.5e12,
    });
    let mut cases: Vec<(&str, Value)> = SAMPLES
        .iter()
        .map(|sample| (*sample, small.clone()))
        .collect();
    let template = release::template();
    for changed in [
        json!({}),
        json!({"service": {"service_account_secret": "a/b", "name": "team/etcd"}}),
        json!({"scheduler": {"placement_constraint": [["hostname", "UNLIKE", "a\\.b"], ["@zone", "UNIQUE"]]}}),
        json!({"etcd": {"uri": "http://x/etcd.tgz"}, "node": {"cpus": 0.25}}),
        json!({"node": {"disk_profiles": "fast,large", "placement_constraint": "[[\"@zone\", \"UNIQUE\"]]"}}),
    ] {
        cases.push((&template, context(&changed)));
    }
    let directory = tempfile::tempdir().unwrap();
    let mut script = "import com.github.mustachejava.*; import java.io.*; \
                      import java.util.*;\n"
        .to_owned();
    let mut names = 0;
    for (number, (template, context)) in cases.iter().enumerate() {
        // DC/OS escapes nothing for HTML, so all variables are as with three braces.
        let raw = template.replace("{{{", "{{").replace("}}}", "}}");
        let raw: String = raw
            .split("{{")
            .enumerate()
            .map(|(place, part)| match (place, part.chars().next()) {
                (0, _) => part.to_owned(),
                (_, Some('#' | '^' | '/' | '!')) => format!("{{{{{part}"),
                _ => format!("{{{{&{part}"),
            })
            .collect();
        let file = directory.path().join(format!("{number}"));
        fs::write(&file, raw).unwrap();
        let value = beanshell(context, &mut script, &mut names);
        let path = file.display();
        writeln!(
            script,
            "w = new FileWriter(\"{path}.out\"); new DefaultMustacheFactory().compile(\
             new FileReader(\"{path}\"), \"t\").execute(w, {value}).close();"
        )
        .unwrap();
    }
    let file = directory.path().join("render.bsh");
    fs::write(&file, &script).unwrap();
    let ran = Command::new(&java.java)
        .args(["-cp", &java.class_path, "bsh.Interpreter"])
        .arg(&file)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&ran.stderr);
    for (number, (template, context)) in cases.iter().enumerate() {
        let out = directory.path().join(format!("{number}.out"));
        let expected = fs::read_to_string(&out).unwrap_or_else(|_| panic!("{said}"));
        let found = mustache::render(template, context, Cosmos::V0_6).unwrap();
        assert_eq!(found, expected, "{template}");
    }
}
