//! IP addresses and ranges, and their text.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A range of addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cidr {
    /// An address of the range.
    pub address: IpAddr,
    /// How many of its first bits all addresses of the range have.
    pub prefix: u8,
}

/// An address without zone; IPv4 within IPv6 is not allowed.
pub(in crate::policy_expression) fn parse_ip(text: &str) -> Result<IpAddr, String> {
    let address: IpAddr = text
        .parse()
        .map_err(|_| format!("IP Address \"{text}\" parse error during conversion from string: ParseAddr(\"{text}\"): unable to parse IP"))?;
    match address {
        IpAddr::V6(v6) if v6.to_ipv4_mapped().is_some() => {
            Err(format!("IPv4-mapped IPv6 address \"{text}\" is not allowed"))
        }
        address => Ok(address),
    }
}

impl Cidr {
    pub(in crate::policy_expression) fn parse(text: &str) -> Result<Self, String> {
        let error = || format!("netip.ParsePrefix(\"{text}\"): no '/'");
        let (address, prefix) = text.split_once('/').ok_or_else(error)?;
        let address = parse_ip(address)?;
        let bits = if address.is_ipv4() { 32 } else { 128 };
        let leading_zero = prefix.len() > 1 && prefix.starts_with('0');
        let prefix: u8 = prefix
            .parse()
            .ok()
            .filter(|length| *length <= bits && !leading_zero && !prefix.starts_with('+'))
            .ok_or_else(|| format!("netip.ParsePrefix(\"{text}\"): bad bits after slash: \"{prefix}\""))?;
        Ok(Self { address, prefix })
    }

    pub(in crate::policy_expression) fn masked(self) -> Self {
        let address = match self.address {
            IpAddr::V4(v4) => {
                let mask = u32::MAX.checked_shl(32 - u32::from(self.prefix)).unwrap_or(0);
                IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits() & mask))
            }
            IpAddr::V6(v6) => {
                let mask = u128::MAX.checked_shl(128 - u32::from(self.prefix)).unwrap_or(0);
                IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & mask))
            }
        };
        Self { address, ..self }
    }

    pub(in crate::policy_expression) fn contains(self, address: IpAddr) -> bool {
        let other = Self { address, ..self };
        address.is_ipv4() == self.address.is_ipv4() && other.masked().address == self.masked().address
    }

    pub(in crate::policy_expression) fn covers(self, other: &Self) -> bool {
        self.prefix <= other.prefix && self.contains(other.address)
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}/{}", self.address, self.prefix)
    }
}
