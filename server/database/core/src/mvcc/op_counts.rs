//! Operation counts for metrics, counted as in etcd. (etcd: server/storage/mvcc/metrics_txn.go)

/// Operation counts for one request, including those in transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpCounts {
    /// Ranges, including compares and reads of the keys that a put or delete replaces.
    pub ranges: u64,
    /// Number of puts.
    pub puts: u64,
    /// Deletes, regardless of the number of deleted keys.
    pub deletes: u64,
    /// Size of the keys and values that were put, in bytes.
    pub put_bytes: u64,
    /// Requests with more than one operation.
    pub txns: u64,
}

impl OpCounts {
    /// Returns the counts with `txns` set, for operations that belong to one request.
    #[must_use]
    pub fn grouped(self) -> Self {
        let operations = self.ranges + self.puts + self.deletes;
        Self {
            txns: u64::from(operations > 1),
            ..self
        }
    }

    /// Adds two sets of counts.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            ranges: self.ranges + other.ranges,
            puts: self.puts + other.puts,
            deletes: self.deletes + other.deletes,
            put_bytes: self.put_bytes + other.put_bytes,
            txns: self.txns + other.txns,
        }
    }
}
