//! The parity that a widening keeps, and the reasons for which a widening needs `--force`.

use holdfast_types::{Parity, amount::show_bytes};

use crate::{
    layout::Layout, parity::ParitySettings, sets::plan_sets, shape::PoolShape, volumes::PoolSpec,
};

/// The parity that pool `old` keeps on the volumes `spec`, up to half of a set. `None` if
/// nobody chose its parity, so that the new pool gets its own default.
///
/// The layout stores a parity only if it is not the default. A parity that equals the default
/// counts as chosen if the `settings` of one of the pool's nodes name it.
#[must_use]
pub fn kept_parity(
    layout: &Layout,
    old: usize,
    spec: &PoolSpec,
    settings: &[ParitySettings],
) -> Option<u8> {
    let quorum = layout.pools[old].quorum();
    let is_chosen = quorum.stored_parity() != Parity::DEFAULT
        || settings.iter().any(|node| node.names_parity_of(layout, old));
    let half = plan_sets(spec).ok()?.first()?.len() as u8 / 2;
    Some(quorum.parity().min(half)).filter(|parity| is_chosen && *parity > 0)
}

/// A pool before and after a widening.
#[derive(Debug, Clone, Copy)]
pub struct WideningOutcome {
    /// Its shape now.
    pub old: PoolShape,
    /// Its usable bytes now.
    pub old_bytes: u64,
    /// Its shape afterwards.
    pub new: PoolShape,
    /// Its usable bytes afterwards.
    pub new_bytes: u64,
    /// Whether the command names the new parity.
    pub is_parity_named: bool,
}

impl WideningOutcome {
    /// What the widening makes worse, and a better choice. `None` if it is a good step.
    #[must_use]
    pub fn objection(&self) -> Option<String> {
        let drawbacks = self.drawbacks();
        (!drawbacks.is_empty()).then(|| {
            format!(
                "with {} and parity {}, the pool would {}; {}",
                self.new,
                self.new.tolerance.parity,
                drawbacks.join(", and "),
                self.advice()
            )
        })
    }

    fn drawbacks(&self) -> Vec<String> {
        let old = self.old.tolerance;
        let new = self.new.tolerance;
        let mut drawbacks = Vec::new();
        if !self.is_for_safety()
            && (self.new.gain_percent(&self.old) == 0 || self.is_size_limited())
        {
            drawbacks.push(format!(
                "gain no space ({} usable instead of {})",
                show_bytes(self.new_bytes),
                show_bytes(self.old_bytes)
            ));
        }
        let default_nodes = self.new.default_nodes_survived();
        let mut compare = |what: &str, other: &str, new: u8, expected: u8| {
            if new < expected {
                drawbacks.push(format!(
                    "survive the loss of fewer {what} than {other} ({new} instead of {expected})"
                ));
            }
        };
        compare("drives", "now", new.parity, old.parity);
        if old.nodes >= default_nodes {
            compare("nodes", "now", new.nodes, old.nodes);
        } else {
            compare("nodes", "a new cluster of that shape", new.nodes, default_nodes);
        }
        drawbacks
    }

    fn advice(&self) -> String {
        if self.is_size_limited() {
            return "every drive counts only as much as the smallest, so add disks that are as \
                    large as the old ones, or make them a pool of their own with `adminctl pool \
                    add`"
                .to_owned();
        }
        let same_drives = self.old.step_to(self.new.nodes, self.new.drives_per_node);
        let larger = || {
            let steps = self.old.steps_beyond(&self.new).into_iter();
            steps.min_by_key(|step| step.nodes * step.drives_per_node)
        };
        let others = same_drives.map_or_else(|| self.weaker_choice(), |_| None).unwrap_or_default();
        let Some(better) = same_drives.or_else(larger) else {
            return format!("a better choice is another pool, with `adminctl pool add`{others}");
        };
        let drives = same_drives.map_or_else(|| format!("{better} and "), |_| String::new());
        let parity = self.new.tolerance.parity;
        let others = match parity > self.old.tolerance.parity && !self.is_parity_named {
            true => {
                format!("{others}; to get more parity instead of space, give `--parity {parity}`")
            }
            false => others,
        };
        format!(
            "a better choice is {drives}`--parity {}`, which adds {}% and {}{others}",
            better.tolerance.parity,
            better.gain_percent(&self.old),
            better.tolerance
        )
    }

    /// The highest parity with which the same drives would add space, if this parity adds none.
    fn weaker_choice(&self) -> Option<String> {
        let shapes = PoolShape::with_each_parity(self.new.nodes, self.new.drives_per_node).ok()?;
        let gaining = shapes.into_iter().rfind(|it| it.gain_percent(&self.old) > 0)?;
        (self.new.gain_percent(&self.old) == 0).then(|| {
            format!(
                "; on these drives, `--parity {}` would add {}%, but the pool then only {}",
                gaining.tolerance.parity,
                gaining.gain_percent(&self.old),
                gaining.tolerance
            )
        })
    }

    /// Whether the widening is for more parity, so that it need not add space. Without `--parity`,
    /// an operator who adds a disk to a protected pool most likely wants space.
    const fn is_for_safety(&self) -> bool {
        let old = self.old.tolerance.parity;
        self.new.tolerance.parity > old && (self.is_parity_named || old == 0)
    }

    /// Whether the shape would add space, but small disks leave less than half a percent of that.
    fn is_size_limited(&self) -> bool {
        self.new.gain_percent(&self.old) > 0
            && self.new_bytes.saturating_sub(self.old_bytes) < self.old_bytes / 200
    }
}
