//! There is never a second cluster, whichever disks are lost: two would both acknowledge writes, and
//! both look healthy.

/// The ID of the first cluster that committed one.
#[derive(Default)]
pub struct OneCluster(Option<u64>);

impl OneCluster {
    /// A server has applied an entry of this cluster; 0 until the cluster has an ID.
    pub fn applied(&mut self, server: usize, cluster_id: u64) {
        if cluster_id != 0 {
            let first = *self.0.get_or_insert(cluster_id);
            assert_eq!(first, cluster_id, "s{} belongs to a second cluster", server + 1);
        }
    }
}
