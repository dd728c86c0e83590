//! Checks of PCI Express links and transfer sizes, which can limit the speed of a device.

use super::{Finding, kernel::boot_with};
use crate::{
    gather::{PciDevice, PciLink},
    machine::Known,
    report::CheckVerdict,
};

/// The largest read request size that PCI Express allows.
pub(super) const READ_REQUEST: u32 = 4_096;

pub(super) fn show(link: PciLink) -> String {
    format!("{} GT/s x{}", f64::from(link.megatransfers) / 1_000.0, link.lanes)
}

/// Checks a device's link, or returns why it is unknown. A link that is limited by its PCIe slot
/// gets a warning. If both the device and the slot support a faster link, the check fails, and the
/// operator is told to reseat the parts named in `seated`.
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

/// Checks MaxReadReq and MaxPayload. `subsystem` is the device's kind, as udev calls it.
pub(super) fn transfers(pci: &PciDevice, subsystem: &str) -> Finding {
    let address = &pci.address;
    let sizes = match &pci.transfers {
        Ok(sizes) => sizes,
        Err(reason) => return Finding::unknown(reason),
    };
    let (mut texts, mut cures) = (Vec::new(), Vec::new());
    if sizes.read_request < READ_REQUEST {
        let set = format!("setpci -s {address} CAP_EXP+8.w=5000:7000");
        let device = format!(r#"SUBSYSTEM=="{subsystem}", KERNELS=="{address}""#);
        let rule = format!(r#"ACTION=="add", {device}, RUN+="/usr/bin/{set}""#);
        texts.push(format!(
            "{address}: MaxReadReq {} instead of {READ_REQUEST}",
            sizes.read_request
        ));
        cures.push(format!("{set}\necho '{rule}' > /etc/udev/rules.d/90-holdfast-{address}.rules"));
    }
    let payload = sizes.payload_max.min(pci.port_payload_max.unwrap_or(sizes.payload_max));
    if sizes.payload < payload {
        texts.push(format!("{address}: MaxPayload {} instead of {payload}", sizes.payload));
        cures.push(boot_with("pci=pcie_bus_safe"));
    }
    let verdict = if texts.is_empty() { CheckVerdict::Pass } else { CheckVerdict::Warn };
    Finding::new(verdict, texts.join("\n"), cures.join("\n"))
}
