//! Links of PCI Express: a device is as fast as its slot lets it be.

use super::Finding;
use crate::{
    gather::{PciDevice, PciLink},
    machine::Known,
    report::CheckVerdict,
};

pub(super) fn show(link: PciLink) -> String {
    format!("{} GT/s x{}", f64::from(link.megatransfers) / 1_000.0, link.lanes)
}

/// Judges a device's link, or tells why it is not known. A link is as fast as the slower of its two ends. `seated` names
/// what may not sit well when it is slower than both.
pub(super) fn link(name: &str, pci: &PciDevice, seated: &str) -> Known<Finding> {
    let (link, own) = (pci.link.clone()?, pci.link_max.clone()?);
    let port = pci.port_max.unwrap_or(own);
    let reached = |max: PciLink| link.megatransfers >= max.megatransfers && link.lanes >= max.lanes;
    let common = PciLink {
        megatransfers: own.megatransfers.min(port.megatransfers),
        lanes: own.lanes.min(port.lanes),
    };
    let text = format!("{name}: {} instead of {}", show(link), show(own));
    let look = format!("lspci -vvs {} | grep -E 'LnkCap|LnkSta'", pci.address);
    Ok(if reached(own) {
        Finding::pass()
    } else if reached(common) {
        let text = format!("{text}; its slot supports {}", show(port));
        let cure =
            format!("# use a faster slot, or check the slot's firmware (BIOS) settings\n{look}");
        Finding::new(CheckVerdict::Warn, text, cure)
    } else {
        let cure = format!("# reseat {seated}, then check again\n{look}");
        Finding::new(CheckVerdict::Fail, text, cure)
    })
}
