//! Makes the scripted cluster appear to have further volume servers. Each is another spelling of its address, with one volume.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use tokio::sync::watch;

use super::super::wire::{DataNodeInfo, DiskInfo};

/// The volume of the first further server.
pub const FIRST_VOLUME: u32 = 1_000_000;
/// The spellings of the host. Each needs a gRPC connection, and each spelling of the port needs HTTP connections.
const HOSTS: u32 = 32;

#[derive(Default)]
pub struct Servers {
    pub count: AtomicU32,
    /// The free slots of each.
    pub slots: AtomicU32,
    /// The master assigns no volume, and never responds to a request for a new one.
    pub is_growth_stuck: AtomicBool,
    /// All HTTP and gRPC requests.
    pub requests: AtomicUsize,
    /// The volumes whose HTTP requests wait.
    pub hung: watch::Sender<BTreeSet<u32>>,
}

impl Servers {
    /// The address of a volume's server, given that of the first server.
    pub fn address(first: &str, volume: u32) -> String {
        let Some(number) = volume.checked_sub(FIRST_VOLUME) else { return first.to_owned() };
        let spell =
            |(at, letter): (usize, char)| if ((number % HOSTS) >> at) & 1 == 1 { letter.to_ascii_uppercase() } else { letter };
        let host: String = "localhost".char_indices().map(spell).collect();
        first.replace("127.0.0.1:", &format!("{host}:{}", "0".repeat((number / HOSTS) as usize)))
    }

    /// Moves the further servers' volumes from the first server to them. Each has its volume's number as its ID.
    pub fn nodes(&self, mut first: DataNodeInfo) -> Vec<DataNodeInfo> {
        let all = &mut first.disk_infos.get_mut("").expect("a disk").volume_infos;
        let node = |volume: u32| {
            let volume_infos = all.extract_if(.., |found| found.id == volume).collect();
            let disk =
                DiskInfo { volume_infos, free_volume_count: self.slots.load(Ordering::SeqCst).into(), ..DiskInfo::default() };
            let address = Self::address(&first.id, volume);
            DataNodeInfo {
                id: volume.to_string(),
                address,
                grpc_port: first.grpc_port,
                disk_infos: [(String::new(), disk)].into(),
            }
        };
        let mut nodes: Vec<_> = (FIRST_VOLUME..FIRST_VOLUME + self.count.load(Ordering::SeqCst)).map(node).collect();
        nodes.push(first);
        nodes
    }
}
