//! Grants leases, checks the leases of keys, and writes keys on the condition that no other client
//! has changed them.

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};
use etcd_keys::report::KeyRemark;
use etcd_keys::restoring::Write;

use crate::{EtcdError, MemberClient};

impl MemberClient {
    /// Grants a lease with a TTL of `seconds`, and returns its ID.
    ///
    /// # Errors
    ///
    /// If the request to etcd fails.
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

    /// Returns whether each of the keys exists and is attached to the given lease, according to the
    /// entries that this member has applied. No values are transferred.
    ///
    /// # Errors
    ///
    /// If the request to etcd fails, for example because there are more keys than a transaction
    /// allows.
    pub async fn are_keys_leased(
        &self,
        keys: &[(Vec<u8>, i64)],
    ) -> Result<bool, EtcdError> {
        let conditions: Vec<_> = keys
            .iter()
            .map(|(key, lease)| Compare::lease(&key[..], CompareOp::Equal, *lease))
            .collect();
        let mut kv = self.client.kv_client();
        let request = kv.txn(Txn::new().when(conditions));
        let answer = self.bounded("txn", self.limits.quorum, request).await?;
        Ok(answer.succeeded())
    }

    /// Applies all writes in one transaction, provided that each key still has its expected
    /// `mod_revision`. Otherwise nothing is written, and the inner error gives the reason: a
    /// changed key, an expired lease, or a request that is too large.
    ///
    /// # Errors
    ///
    /// Any failure that is not specific to a key. The writes may still have been applied; see
    /// [`EtcdError::may_have_happened`].
    pub async fn write_if_unchanged(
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
        let request = kv.txn(Txn::new().when(conditions).and_then(operations));
        let mentions = |why: &EtcdError, words| why.to_string().contains(words);
        match self.bounded("txn", self.limits.quorum, request).await {
            Ok(answer) if answer.succeeded() => Ok(Ok(())),
            Ok(_) => Ok(Err(KeyRemark::Changed)),
            Err(why) if mentions(&why, "lease not found") => {
                Ok(Err(KeyRemark::LeaseEnded))
            }
            Err(why)
                if mentions(&why, "is too large")
                    || mentions(&why, "larger than max") =>
            {
                Ok(Err(KeyRemark::TooLarge))
            }
            Err(why) => Err(why),
        }
    }
}
