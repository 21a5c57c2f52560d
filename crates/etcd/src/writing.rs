//! Grants and compares leases, and writes keys that nobody else has changed.

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;

use crate::{EtcdError, MemberClient};

impl MemberClient {
    /// Grants a lease, and returns its ID.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd.
    pub async fn grant_lease(&self, seconds: i64) -> Result<i64, EtcdError> {
        let mut leases = self.client.lease_client();
        Ok(self
            .bounded(
                "lease grant",
                self.limits.quorum,
                leases.grant(seconds, None),
            )
            .await?
            .id())
    }

    /// Whether each of these keys exists with its lease, as far as this member has applied the log. No value is sent.
    ///
    /// # Errors
    ///
    /// Any refusal of etcd, for example of more keys than a transaction may have.
    pub async fn are_keys_leased(
        &self,
        keys: &[(Vec<u8>, i64)],
    ) -> Result<bool, EtcdError> {
        let conditions: Vec<_> = keys
            .iter()
            .map(|(key, lease)| Compare::lease(&key[..], CompareOp::Equal, *lease))
            .collect();
        let mut kv = self.client.kv_client();
        let compared = kv.txn(Txn::new().when(conditions));
        let answer = self.bounded("txn", self.limits.quorum, compared).await?;
        Ok(answer.succeeded())
    }

    /// Carries out all writes, or none of them and says why.
    ///
    /// # Errors
    ///
    /// Whatever is not about one key; see [`EtcdError::may_have_happened`].
    pub async fn write_unchanged(
        &self,
        writes: &[Write],
    ) -> Result<Result<(), KeyRemark>, EtcdError> {
        let parts = writes.iter().map(|write| {
            let key = &write.key[..];
            let lease = PutOptions::new().with_lease(write.lease);
            let operation = match &write.value {
                Some(value) => TxnOp::put(key, &value[..], Some(lease)),
                None => TxnOp::delete(key, None),
            };
            (
                Compare::mod_revision(key, CompareOp::Equal, write.mod_revision),
                operation,
            )
        });
        let (conditions, operations): (Vec<_>, Vec<_>) = parts.unzip();
        let mut kv = self.client.kv_client();
        let written = kv.txn(Txn::new().when(conditions).and_then(operations));
        let says = |why: &EtcdError, words| why.to_string().contains(words);
        match self.bounded("txn", self.limits.quorum, written).await {
            Ok(answer) if answer.succeeded() => Ok(Ok(())),
            Ok(_) => Ok(Err(KeyRemark::Changed)),
            Err(why) if says(&why, "lease not found") => Ok(Err(KeyRemark::LeaseEnded)),
            Err(why) if says(&why, "is too large") || says(&why, "larger than max") => {
                Ok(Err(KeyRemark::TooLarge))
            }
            Err(why) => Err(why),
        }
    }
}
