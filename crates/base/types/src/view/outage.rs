//! Computes which sets stop if a node does, so that operators, scripts and load balancers all get
//! the same result.

use super::{ClusterView, links::is_same};

impl ClusterView {
    /// The sets that cannot serve writes, or reads if `is_read` is true. If `without` names a node,
    /// the result also has the sets that would stop without its drives, at this node or at an
    /// end of a broken link. If `without` names a gateway, it has no effect, because a gateway has
    /// no drives.
    #[must_use]
    pub fn stopped_sets(&self, is_read: bool, without: Option<&str>) -> Vec<u32> {
        // The only node of a cluster may have a different URL now than when its drives were
        // formatted.
        let is_alone = self.nodes.len() == 1;
        let is_lost = |node: &str| {
            without.is_some_and(|lost| node == lost || (is_alone && lost.contains("://")))
        };
        let lost_of = |set: u32| {
            let drives = self.drives.iter().filter(|drive| drive.set == set);
            let own = drives.filter(|drive| drive.state.serves() && is_lost(&drive.node)).count();
            own + without.filter(|_| own > 0).map_or(0, |node| self.drives_cut_off(set, node))
        };
        let goes_on = |set: &&super::SetView| {
            let left = if is_read { set.read_failures_left } else { set.write_failures_left };
            left.is_some_and(|left| left as usize >= lost_of(set.set))
        };
        self.sets.iter().filter(|set| !goes_on(set)).map(|set| set.set).collect()
    }

    /// The most serving drives of `set` that any one node cannot reach. The links of the node
    /// `stopping` are ignored.
    #[must_use]
    pub fn drives_cut_off(&self, set: u32, stopping: &str) -> usize {
        let links = || self.broken_links.iter().filter(|link| !link.touches(stopping));
        let drives_at = |node: &str| {
            let serving = self.drives.iter().filter(|it| it.set == set && it.state.serves());
            serving.filter(|drive| is_same(&drive.node, node)).count()
        };
        let cut_off_from = |node: &str| -> usize {
            links().filter(|link| link.from == node).map(|link| drives_at(&link.to)).sum()
        };
        links().map(|link| cut_off_from(&link.from)).max().unwrap_or(0)
    }
}
