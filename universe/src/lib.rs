//! The DC/OS package `etcd`.
//!
//! | question | place |
//! |---|---|
//! | what does the package say and run? | `package/` |
//! | where does `config.json`, the schema of the options, come from? | [`schema`] |
//! | how do options become a Marathon app? | [`render`], [`mustache`] |
//! | how is a release built, and what must hold for it? | [`release`] |

mod form_order;
pub mod mustache;
pub mod release;
pub mod render;
pub mod schema;
mod validation;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::Value;

/// A package, as it stands in a repository.
#[derive(Clone, Debug, PartialEq)]
pub struct Package(pub Value);

static NOTHING: Value = Value::Null;

impl Package {
    fn text(&self, key: &str) -> &str {
        self.0.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.text("name")
    }

    /// Its version.
    #[must_use]
    pub fn version(&self) -> &str {
        self.text("version")
    }

    /// Whether DC/OS lets a service of this package go on to the other one.
    #[must_use]
    pub fn upgrades_to(&self, other: &Package) -> bool {
        other.names("upgradesFrom", self)
    }

    /// Whether DC/OS lets a service of this package go back to the other one.
    #[must_use]
    pub fn downgrades_to(&self, other: &Package) -> bool {
        self.names("downgradesTo", other)
    }

    fn names(&self, key: &str, other: &Package) -> bool {
        let mut versions = self
            .0
            .get(key)
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        self.name() == other.name() && versions.any(|it| it == other.version())
    }

    /// The schema of its options.
    #[must_use]
    pub fn config(&self) -> &Value {
        self.0.get("config").unwrap_or(&NOTHING)
    }

    /// Where its programs are.
    #[must_use]
    pub fn resource(&self) -> &Value {
        self.0.get("resource").unwrap_or(&NOTHING)
    }

    /// The template of its Marathon app. Empty if there is none.
    #[must_use]
    pub fn template(&self) -> String {
        let encoded = self.0.pointer("/marathon/v2AppMustacheTemplate");
        let encoded = encoded.and_then(Value::as_str).unwrap_or_default();
        let text = BASE64.decode(encoded).unwrap_or_default();
        String::from_utf8_lossy(&text).into_owned()
    }
}
