//! Converts a partial restore that a release before 2.0.0 has stored. Those releases restored
//! leased keys unless `skip_leased` was set, and a resumed restore has to keep that behaviour.

use serde_json::{Value, json};

use crate::adapters::store::partial_restore::{KEY, LIMIT_BYTES};
use crate::adapters::store::{Store, StoreError};

impl Store {
    pub(in crate::adapters::store) fn upgrade_partial_restore(
        &self,
    ) -> Result<(), StoreError> {
        let Some(mut entry) = self.value::<Value>(KEY, KEY)? else {
            return Ok(());
        };
        let Some(Value::Object(order)) = entry.pointer_mut("/restore/order") else {
            return Ok(());
        };
        if order.contains_key("with_leased") {
            return Ok(());
        }
        let skips_leased = order.get("skip_leased") == Some(&json!(true));
        order.insert("with_leased".to_owned(), json!(!skips_leased));
        self.put_value(KEY, KEY, &entry, LIMIT_BYTES)
    }
}
