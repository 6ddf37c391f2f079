//! The link that delays IP packets. Unlike with the [`super::wire`] proxy, one TCP connection spans it, so its handshake and its
//! congestion window cost round trips as between real datacentres.
//!
//! Each border routes the other networks into a TUN device. This process reads the packets there, holds each for half the round
//! trip, and writes it to the device of its destination's border. The link has no bandwidth limit and loses nothing.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::Context as _;
use tun_tap::{Iface, Mode};

use super::namespaces::{self, ip};
use super::plan::{Name, Place};
use crate::clock;

const DEVICE: &str = "wan";
const PACKET_BYTES_MAX: usize = 1500;
/// The packets that may wait in a device, and those in flight from one network.
const QUEUE_PACKETS: usize = 30_000;
const TCP: u8 = 6;

/// Starts the threads that carry packets between all networks.
pub fn start(lab: &Name, one_way: impl Fn() -> Duration + Clone + Send + 'static) -> anyhow::Result<()> {
    let mut devices = BTreeMap::new();
    for place in Place::ALL {
        let border = lab.border_namespace(place);
        let device = namespaces::within(&border, || Iface::without_packet_info(DEVICE, Mode::Tun))?;
        devices.insert(place, Arc::new(device.context("cannot create a TUN device; a container needs /dev/net/tun")?));
        ip(&["-n", &border, "link", "set", DEVICE, "txqueuelen", &QUEUE_PACKETS.to_string(), "up"])?;
        for other in place.others() {
            ip(&["-n", &border, "route", "add", &other.address().to_string(), "dev", DEVICE])?;
        }
    }
    for source in devices.values() {
        let (departing, arriving) = mpsc::sync_channel(QUEUE_PACKETS);
        let source = source.clone();
        let devices = devices.clone();
        let one_way = one_way.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; PACKET_BYTES_MAX];
            while let Ok(length) = source.recv(&mut buffer) {
                if departing.send((clock::now() + one_way(), buffer[..length].to_vec())).is_err() {
                    return;
                }
            }
        });
        std::thread::spawn(move || {
            for (due, packet) in arriving {
                std::thread::sleep(due.saturating_duration_since(clock::now()));
                // A packet that the kernel refuses is lost, as on any link.
                let _ = destination(&packet).and_then(|place| devices.get(&place)).map(|device| device.send(&packet));
            }
        });
    }
    Ok(())
}

/// `None` for anything but TCP over IPv4. An ICMP error would reveal a partition, which must be silent.
fn destination(packet: &[u8]) -> Option<Place> {
    let header: &[u8; 20] = packet.first_chunk()?;
    let version = header[0] >> 4;
    let protocol = header[9];
    if version != 4 || protocol != TCP {
        return None;
    }
    let address = Ipv4Addr::new(header[16], header[17], header[18], header[19]);
    Place::of_address(address)
}
