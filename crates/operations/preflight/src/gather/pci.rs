//! The links and transfer sizes of PCI Express devices.
//!
//! The sizes are in a device's configuration space, which only root can read beyond the first 64
//! bytes. That space has a linked list of capabilities. The PCI Express capability has the register
//! "device capabilities" at offset 4 and "device control" at offset 8 (see
//! `include/uapi/linux/pci_regs.h`).

use serde::{Deserialize, Serialize};

use crate::machine::{Computer, Known};

/// The offset of the pointer to the first capability.
const CAPABILITY_LIST: usize = 0x34;
/// The ID of the PCI Express capability.
const EXPRESS: u8 = 0x10;
/// The most capabilities that are followed. A longer list must have a cycle, because each entry
/// takes at least 4 of the 192 bytes after the header.
const CAPABILITIES_MAX: usize = 48;

/// Speed and width of a link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PciLink {
    /// The speed of each lane, in megatransfers per second.
    pub megatransfers: u32,
    /// The number of lanes.
    pub lanes: u32,
}

/// Sizes of transfers, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Transfers {
    /// The configured size of a read request (MaxReadReq).
    pub read_request: u32,
    /// The configured payload size of a packet (MaxPayload).
    pub payload: u32,
    /// The largest payload size that the device supports.
    pub payload_max: u32,
}

/// A PCI device.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PciDevice {
    /// Its address, `0000:01:00.0`.
    pub address: String,
    /// The current state of its link.
    pub link: Known<PciLink>,
    /// The fastest link that the device supports.
    pub link_max: Known<PciLink>,
    /// The fastest link that its upstream port supports.
    pub port_max: Option<PciLink>,
    /// The sizes of its transfers.
    pub transfers: Known<Transfers>,
    /// The largest payload size that its upstream port supports.
    pub port_payload_max: Option<u32>,
}

impl PciDevice {
    /// The last PCI device on a path under `/sys/devices`.
    pub(super) fn of_path(machine: &Computer, path: &str) -> Option<Self> {
        let parts: Vec<&str> = path.split('/').collect();
        let place = parts.iter().rposition(|part| is_address(part))?;
        let directory = parts[..=place].join("/");
        let port = parts[..place].join("/");
        let link = |directory: &str, which: &str| link(machine, directory, which);
        let transfers = |directory: &str| {
            let bytes = machine.bytes(&format!("{directory}/config"))?;
            transfers(&bytes)
        };
        Some(Self {
            address: parts[place].to_owned(),
            link: link(&directory, "current"),
            link_max: link(&directory, "max"),
            port_max: link(&port, "max").ok(),
            transfers: transfers(&directory),
            port_payload_max: transfers(&port).ok().map(|port| port.payload_max),
        })
    }
}

/// Whether `part` is a PCI address such as `0000:01:00.0`: domain, bus, device and function.
fn is_address(part: &str) -> bool {
    let fields: Vec<&str> = part.split([':', '.']).collect();
    let is_hex = |field: &&str| field.bytes().all(|byte| byte.is_ascii_hexdigit());
    matches!(fields[..], [domain, bus, device, function] if domain.len() >= 4
        && bus.len() == 2 && device.len() == 2 && function.len() == 1)
        && fields.iter().all(is_hex)
}

fn link(machine: &Computer, directory: &str, which: &str) -> Known<PciLink> {
    let speed = machine.text(&format!("{directory}/{which}_link_speed"))?;
    let width = machine.text(&format!("{directory}/{which}_link_width"))?;
    parse_link(&speed, &width).ok_or_else(|| format!("unrecognized PCIe link: {speed:?} x{width}"))
}

/// Parses a speed such as `16.0 GT/s PCIe` and a width such as `4`. A link that is down reports
/// `Unknown` and 0, which gives `None`.
fn parse_link(speed: &str, width: &str) -> Option<PciLink> {
    let speed: f64 = speed.split_whitespace().next()?.parse().ok()?;
    let lanes = width.parse().ok().filter(|lanes| (1..=64).contains(lanes))?;
    let is_possible = (0.1..10_000.0).contains(&speed);
    is_possible.then(|| PciLink { megatransfers: (speed * 1_000.0).round() as u32, lanes })
}

fn transfers(config: &[u8]) -> Known<Transfers> {
    if config.len() <= 64 {
        return Err("only root can read the PCI configuration; run this with sudo".to_owned());
    }
    let none = || "the device has no PCI Express capability".to_owned();
    let at = |place: usize| config.get(place).copied();
    let word = |place: usize| Some(u16::from_le_bytes([at(place)?, at(place + 1)?]));
    let mut place = at(CAPABILITY_LIST).map(usize::from).ok_or_else(none)?;
    for _ in 0..CAPABILITIES_MAX {
        // The two lowest bits of a pointer are reserved.
        place &= !3;
        if place < 64 {
            break;
        }
        if at(place) == Some(EXPRESS) {
            let fields = word(place + 4).zip(word(place + 8));
            let (can, control) = fields.ok_or_else(none)?;
            let size = |code: u16| 128 << (code & 7);
            return Ok(Transfers {
                read_request: size(control >> 12),
                payload: size(control >> 5),
                payload_max: size(can),
            });
        }
        place = at(place + 1).map(usize::from).ok_or_else(none)?;
    }
    Err(none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_read() {
        let gen4 = Some(PciLink { megatransfers: 16_000, lanes: 4 });
        assert_eq!(parse_link("16.0 GT/s PCIe", "4"), gen4);
        assert_eq!(parse_link("16 GT/s", "4"), gen4);
        for (speed, width) in
            [("Unknown", "4"), ("", ""), ("8 GT/s", "0"), ("inf", "4"), ("NaN", "4")]
        {
            assert_eq!(parse_link(speed, width), None, "{speed} {width}");
        }
        assert!(is_address("0000:01:00.0") && is_address("10000:e1:00.0"));
        for odd in ["pci0000:00", "nvme0", "", "0000:01:00", "000g:01:00.0"] {
            assert!(!is_address(odd), "{odd}");
        }
    }

    /// A valid configuration space is parsed. A circular capability list, or a short space that is
    /// filled with any one byte, causes no hang or panic.
    #[test]
    fn capabilities_are_followed_with_care() {
        let mut config = vec![0_u8; 256];
        config[CAPABILITY_LIST] = 0x40;
        config[0x40..0x42].copy_from_slice(&[1, 0x60]);
        config[0x60] = EXPRESS;
        config[0x64] = 2;
        config[0x68..0x6a].copy_from_slice(&0x5050_u16.to_le_bytes());
        let found = Transfers { read_request: 4096, payload: 512, payload_max: 512 };
        assert_eq!(transfers(&config), Ok(found));
        config[0x60..0x62].copy_from_slice(&[1, 0x40]);
        transfers(&config).expect_err("it goes round in a circle");
        assert!(transfers(&config[..64]).expect_err("too short").contains("sudo"));
        for byte in 0..=255_u8 {
            for len in [0, 65, 66, 128, 255, 256] {
                let _ = transfers(&vec![byte; len]);
            }
        }
    }
}
