//! A name server that knows one address family of each host, and mishandles queries for the other.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::thread;

use parking_lot::Mutex;

pub(crate) const SEARCH_DOMAIN: &str = "site.test";

/// Result of a query for the address family that a host does not have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherFamily {
    Fails,
    TimesOut,
}

/// DNS server on a loopback address of its own, with A and AAAA records below [`SEARCH_DOMAIN`] (RFC 1035, section 4).
pub(crate) struct NameServer {
    pub(crate) address: IpAddr,
    /// By name in wire format.
    records: Arc<Mutex<BTreeMap<Vec<u8>, IpAddr>>>,
}

impl NameServer {
    pub(crate) fn start(other: OtherFamily) -> Self {
        // resolv.conf has no syntax for a port.
        let mut addresses = (1..=254).map(|last| Ipv4Addr::new(127, 53, 0, last));
        let socket = addresses
            .find_map(|address| UdpSocket::bind((address, 53)).ok())
            .expect("port 53 is free on a loopback address");

        let server = Self {
            address: socket.local_addr().expect("bound").ip(),
            records: Arc::default(),
        };
        let records = Arc::clone(&server.records);
        thread::spawn(move || {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query) {
                if let Some(response) = Self::respond(&query[..length], &records.lock(), other) {
                    socket.send_to(&response, client).expect("loopback works");
                }
            }
        });
        server
    }

    pub(crate) fn set(&self, host: &str, address: IpAddr) {
        let mut name = Vec::new();
        for label in format!("{host}.{SEARCH_DOMAIN}.").split('.') {
            name.push(u8::try_from(label.len()).expect("a short label"));
            name.extend(label.bytes());
        }
        self.records.lock().insert(name, address);
    }

    fn respond(
        query: &[u8],
        records: &BTreeMap<Vec<u8>, IpAddr>,
        other: OtherFamily,
    ) -> Option<Vec<u8>> {
        const HEADER_BYTES: usize = 12;
        const TYPE_A: u8 = 1;
        const TYPE_AAAA: u8 = 28;
        const SERVER_FAILURE: u8 = 2;
        const NAME_ERROR: u8 = 3;

        // The question is a name, then two bytes each of type and class.
        let (name, type_and_class) = query[HEADER_BYTES..].split_at(query.len() - HEADER_BYTES - 4);
        let mut response = query.to_vec();
        response[2..4].copy_from_slice(&[0x81, 0x80]); // A response, with recursion available.

        let address = match (records.get(name), type_and_class[1]) {
            (Some(IpAddr::V4(address)), TYPE_A) => address.octets().to_vec(),
            (Some(IpAddr::V6(address)), TYPE_AAAA) => address.octets().to_vec(),
            (Some(_), _) => {
                response[3] |= SERVER_FAILURE;
                return (other == OtherFamily::Fails).then_some(response);
            }
            (None, _) => {
                response[3] |= NAME_ERROR;
                return Some(response);
            }
        };

        response[7] = 1; // The number of answers.
        response.extend([name, type_and_class].concat());
        response.extend(3600_u32.to_be_bytes()); // The TTL, for which a caching resolver would keep the old address.
        response.extend(u16::try_from(address.len()).expect("4 or 16").to_be_bytes());
        response.extend(address);
        Some(response)
    }
}
