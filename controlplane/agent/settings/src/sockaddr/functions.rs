//! The functions of go-sockaddr templates: sources that list addresses, filters, and conversions to text. Pure.

use std::cmp::Ordering;
use std::net::IpAddr;

use ipnet::IpNet;
use regex::Regex;
use weft_model::decode::spelling_hint;
use weft_names::Network;

use super::interface::{Flags, Interface};
use super::parse::Command;

/// The names of the functions that templates may use, for spelling hints.
const NAMES: [&str; 18] = [
    "GetAllInterfaces",
    "GetDefaultInterfaces",
    "GetPrivateInterfaces",
    "GetPublicInterfaces",
    "GetPrivateIP",
    "GetPrivateIPs",
    "GetPublicIP",
    "GetPublicIPs",
    "GetInterfaceIP",
    "GetInterfaceIPs",
    "include",
    "exclude",
    "sort",
    "unique",
    "limit",
    "offset",
    "math",
    "attr",
];

/// The special-purpose IP networks that each RFC defines.
const RFCS: &[(&str, &[&str])] = &[
    ("1122", &["0.0.0.0/8", "127.0.0.0/8"]),
    ("1918", &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]),
    ("3927", &["169.254.0.0/16"]),
    ("4193", &["fc00::/7"]),
    ("6598", &["100.64.0.0/10"]),
    (
        "6890",
        &[
            "0.0.0.0/8",
            "10.0.0.0/8",
            "100.64.0.0/10",
            "127.0.0.0/8",
            "169.254.0.0/16",
            "172.16.0.0/12",
            "192.0.0.0/24",
            "192.0.2.0/24",
            "192.88.99.0/24",
            "192.168.0.0/16",
            "198.18.0.0/15",
            "198.51.100.0/24",
            "203.0.113.0/24",
            "240.0.0.0/4",
            "::1/128",
            "::/128",
            "64:ff9b::/96",
            "::ffff:0:0/96",
            "100::/64",
            "2001::/23",
            "2001:db8::/32",
            "2002::/16",
            "fc00::/7",
            "fe80::/10",
        ],
    ),
];

/// Networks that routers do not forward.
const NOT_FORWARDED: &[&str] = &[
    "0.0.0.0/8",
    "127.0.0.0/8",
    "169.254.0.0/16",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "::1/128",
    "::/128",
    "::ffff:0:0/96",
    "2001::/23",
    "2001:db8::/32",
    "fe80::/10",
];

/// The value that a function of a go-sockaddr template passes to the next one in the pipeline.
#[derive(Clone)]
pub(super) enum Value {
    Addresses(Vec<Interface>),
    Text(String),
}

/// Decides whether an interface matches a condition of a go-sockaddr template.
type Selector = Box<dyn Fn(&Interface) -> bool>;

/// Calls a function of a go-sockaddr template with the result of the previous one.
pub(super) fn call(command: &Command, input: Option<Value>, all: &[Interface]) -> Result<Value, String> {
    match input {
        None => source(command, all),
        Some(Value::Addresses(interfaces)) => stage(command, interfaces),
        Some(Value::Text(_)) => Err(format!("{} cannot follow a function that returns text", command.name)),
    }
}

/// Evaluates a function that begins a pipeline, such as `GetPrivateIP`, over the machine's interfaces.
fn source(command: &Command, all: &[Interface]) -> Result<Value, String> {
    let arguments: Vec<&str> = command.arguments.iter().map(String::as_str).collect();
    let addresses = |interfaces: Vec<Interface>| Ok(Value::Addresses(interfaces));
    let first_ip =
        |interfaces: Vec<Interface>| Ok(Value::Text(join(&interfaces[..interfaces.len().min(1)], "address", " ")?));
    let all_ips = |interfaces: Vec<Interface>| Ok(Value::Text(join(&interfaces, "address", " ")?));
    let by_size = || sorted(all.to_vec(), "type,size");
    let is_private = |interface: &Interface| is_in(interface, rfc("6890").unwrap_or_default());

    match (command.name.as_str(), &arguments[..]) {
        ("GetAllInterfaces", []) => addresses(all.to_vec()),
        ("GetDefaultInterfaces", []) => addresses(kept(all, |interface| interface.is_default)),
        ("GetPrivateInterfaces", []) => addresses(usable(all, AddressScope::Private)?),
        ("GetPublicInterfaces", []) => addresses(usable(all, AddressScope::Public)?),
        ("GetPrivateIP", []) => first_ip(usable(all, AddressScope::Private)?),
        ("GetPublicIP", []) => first_ip(usable(all, AddressScope::Public)?),
        ("GetPrivateIPs", []) => {
            all_ips(kept(&by_size()?, |interface| is_private(interface) && is_forwarded(interface)))
        }
        ("GetPublicIPs", []) => all_ips(kept(&by_size()?, |interface| !is_private(interface))),
        ("GetInterfaceIP", [name]) => first_ip(kept(&named(&by_size()?, name)?, is_forwarded)),
        ("GetInterfaceIPs", [name]) => all_ips(named(&by_size()?, name)?),
        _ => Err(misused(&command.name)),
    }
}

/// Private addresses are those in the special-purpose networks of RFC 6890.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AddressScope {
    Private,
    Public,
}

/// Applies one command of a go-sockaddr pipeline to the addresses from the previous command.
fn stage(command: &Command, interfaces: Vec<Interface>) -> Result<Value, String> {
    let arguments: Vec<&str> = command.arguments.iter().map(String::as_str).collect();
    let parse_integer = |text: &str| text.parse::<i64>().map_err(|_| format!("{text:?} is not a whole number"));

    Ok(match (command.name.as_str(), &arguments[..]) {
        ("include", [by, what]) => Value::Addresses(select(&interfaces, by, what, true)?),
        ("exclude", [by, what]) => Value::Addresses(select(&interfaces, by, what, false)?),
        ("sort", [by]) => Value::Addresses(sorted(interfaces, by)?),
        ("unique", [by]) => Value::Addresses(unique(interfaces, by)?),
        ("limit", [limit]) => {
            let limit = usize::try_from(parse_integer(limit)?).map_err(|_| format!("limit {limit} is negative"))?;
            Value::Addresses(interfaces.into_iter().take(limit).collect())
        }
        ("offset", [from]) => {
            let from = parse_integer(from)?;
            let skipped = usize::try_from(from.unsigned_abs()).unwrap_or(usize::MAX);
            // A negative offset counts from the end.
            let skipped = if from < 0 { interfaces.len().saturating_sub(skipped) } else { skipped };
            Value::Addresses(interfaces.into_iter().skip(skipped).collect())
        }
        ("math", [what, by]) => Value::Addresses(
            interfaces.into_iter().map(|interface| moved(interface, what, by)).collect::<Result<_, _>>()?,
        ),
        ("attr", [what]) => Value::Text(join(&interfaces[..interfaces.len().min(1)], what, "")?),
        ("join", [what, between]) => Value::Text(join(&interfaces, what, between)?),
        _ => return Err(misused(&command.name)),
    })
}

fn misused(name: &str) -> String {
    if NAMES.contains(&name) || name == "join" {
        return format!("{name} does not take these arguments, or cannot be used at this position");
    }
    match spelling_hint(name, NAMES.into_iter()) {
        Some(meant) => format!("{name} is not supported; did you mean {meant:?}?"),
        None => format!("the template function {name} is not supported: replace the template with an IP address"),
    }
}

fn kept(interfaces: &[Interface], wanted: impl Fn(&Interface) -> bool) -> Vec<Interface> {
    interfaces.iter().filter(|interface| wanted(interface)).cloned().collect()
}

/// The forwardable addresses of interfaces that are up, those of the default route first.
fn usable(all: &[Interface], scope: AddressScope) -> Result<Vec<Interface>, String> {
    let private = scope == AddressScope::Private;
    let of_6890 = rfc("6890")?;
    let wanted = |interface: &Interface| {
        is_forwarded(interface) && interface.flags.has(Flags::UP) && is_in(interface, of_6890) == private
    };
    sorted(kept(all, wanted), "default,type,size")
}

fn rfc(number: &str) -> Result<&'static [&'static str], String> {
    let known = || RFCS.iter().map(|(number, _)| *number).collect::<Vec<_>>().join(", ");
    let networks = RFCS.iter().find(|(known, _)| *known == number).map(|(_, networks)| *networks);
    networks.ok_or_else(|| format!("RFC {number:?} is not supported: choose from {}", known()))
}

fn is_in(interface: &Interface, networks: &[&str]) -> bool {
    networks.iter().filter_map(|network| Network::parse(network)).any(|network| network.contains(interface.address))
}

fn is_forwarded(interface: &Interface) -> bool {
    !is_in(interface, NOT_FORWARDED)
}

/// The interface with that exact name; otherwise the interfaces whose names match it as a regular expression.
fn named(interfaces: &[Interface], name: &str) -> Result<Vec<Interface>, String> {
    let exact = kept(interfaces, |interface| interface.name == name);
    if exact.is_empty() { select(interfaces, "name", name, true) } else { Ok(exact) }
}

/// The addresses that match a selector of a go-sockaddr template, or with `wanted` false those that do not.
fn select(interfaces: &[Interface], attribute: &str, argument: &str, wanted: bool) -> Result<Vec<Interface>, String> {
    let pattern = || Regex::new(argument).map_err(|_| format!("{argument:?} is not a regular expression"));
    let alternatives = || argument.split('|').map(str::trim);

    let matches: Selector = match attribute.to_ascii_lowercase().as_str() {
        "address" => {
            let pattern = pattern()?;
            Box::new(move |interface| pattern.is_match(&interface.address.to_string()))
        }
        "name" => {
            let pattern = pattern()?;
            Box::new(move |interface| pattern.is_match(&interface.name))
        }
        "flag" | "flags" => flags(argument)?,
        "network" => {
            let network = |text: &str| Network::parse(text).ok_or_else(|| format!("{text:?} is not a network"));
            let networks = alternatives().map(network).collect::<Result<Vec<_>, _>>()?;
            Box::new(move |interface| networks.iter().any(|network| network.contains(interface.address)))
        }
        "rfc" | "rfcs" => {
            let networks: Vec<&str> = alternatives().map(rfc).collect::<Result<Vec<_>, _>>()?.concat();
            Box::new(move |interface| is_in(interface, &networks))
        }
        "size" => {
            let bits: u8 = argument.parse().map_err(|_| format!("{argument:?} is not a prefix length"))?;
            Box::new(move |interface| interface.bits == bits)
        }
        "type" => {
            let kinds: Vec<String> = alternatives().map(str::to_ascii_lowercase).collect();
            if let Some(other) = kinds.iter().find(|kind| !["ip", "ipv4", "ipv6", "unix"].contains(&kind.as_str())) {
                return Err(format!("{other:?} is none of ip, ipv4, ipv6"));
            }
            Box::new(move |interface| kinds.iter().any(|kind| kind == "ip" || *kind == kind_of(interface)))
        }
        _ => return Err(format!("{attribute:?} is none of address, flags, name, network, rfc, size, type")),
    };

    Ok(kept(interfaces, |interface| matches(interface) == wanted))
}

fn kind_of(interface: &Interface) -> &'static str {
    if interface.address.is_ipv4() { "ipv4" } else { "ipv6" }
}

/// As in go-sockaddr, several flags match if the interface has all named interface flags, or the address has any of the
/// named address flags.
fn flags(names: &str) -> Result<Selector, String> {
    let mut interface_flags = Flags::default();
    let mut address_tests: Vec<fn(&Interface) -> bool> = Vec::new();
    let mut wants_down = false;

    for name in names.split('|').map(|name| name.trim().to_ascii_lowercase()) {
        match name.as_str() {
            "down" => wants_down = true,
            "forwardable" => address_tests.push(is_forwarded),
            "global unicast" => address_tests.push(|interface| {
                let ip = interface.address;
                !(ip.is_loopback()
                    || ip.is_multicast()
                    || ip.is_unspecified()
                    || is_in(interface, &["169.254.0.0/16", "fe80::/10"]))
            }),
            "link-local unicast" => address_tests.push(|interface| is_in(interface, &["169.254.0.0/16", "fe80::/10"])),
            "unspecified" => address_tests.push(|interface| interface.address.is_unspecified()),
            name => match Flags::named(name) {
                Some(flag) => interface_flags = interface_flags.with(flag),
                None => return Err(format!("{name:?} is not an interface or address flag")),
            },
        }
    }

    Ok(Box::new(move |interface| {
        (interface_flags != Flags::default() && interface.flags.has(interface_flags))
            || (wants_down && !interface.flags.has(Flags::UP))
            || address_tests.iter().any(|holds| holds(interface))
    }))
}

/// Sorts addresses by comma-separated attributes; a minus reverses the order of one.
fn sorted(mut interfaces: Vec<Interface>, clauses: &str) -> Result<Vec<Interface>, String> {
    type Compare = fn(&Interface, &Interface) -> Ordering;
    let order = |clause: &str| {
        let clause = clause.trim().to_ascii_lowercase();
        let (name, is_reversed) = match clause.strip_prefix('-') {
            Some(name) => (name, true),
            None => (clause.trim_start_matches('+'), false),
        };
        let compare: Compare = match name {
            "address" => |a, b| a.address.cmp(&b.address),
            "default" => |a, b| b.is_default.cmp(&a.is_default),
            "name" => |a, b| a.name.cmp(&b.name),
            "private" => |a, b| {
                is_in(b, &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"])
                    .cmp(&is_in(a, &["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "fc00::/7"]))
            },
            // Sort larger networks first.
            "size" => |a, b| a.bits.cmp(&b.bits),
            "type" => |a, b| a.address.is_ipv6().cmp(&b.address.is_ipv6()),
            _ => return Err(format!("{name:?} is none of address, default, name, private, size, type")),
        };
        Ok((compare, is_reversed))
    };

    let orders = clauses.split(',').map(order).collect::<Result<Vec<_>, _>>()?;
    interfaces.sort_by(|a, b| {
        let compared = orders.iter().map(|(compare, is_reversed)| {
            let order = compare(a, b);
            if *is_reversed { order.reverse() } else { order }
        });
        compared.fold(Ordering::Equal, Ordering::then)
    });
    Ok(interfaces)
}

fn unique(mut interfaces: Vec<Interface>, by: &str) -> Result<Vec<Interface>, String> {
    match by.to_ascii_lowercase().as_str() {
        "address" => interfaces.dedup_by(|a, b| a.address == b.address),
        "name" => interfaces.dedup_by(|a, b| a.name == b.name),
        _ => return Err(format!("{by:?} is neither address nor name")),
    }
    Ok(interfaces)
}

/// The `math` function: adds an offset to the address, or to the start (negative: the end) of its network.
fn moved(interface: Interface, what: &str, by: &str) -> Result<Interface, String> {
    let by: i128 = by.parse().map_err(|_| format!("{by:?} is not a whole number with a sign"))?;
    let network = IpNet::new(interface.address, interface.bits).unwrap_or_else(|_| IpNet::from(interface.address));

    let moved = match what.to_ascii_lowercase().as_str() {
        "address" => to_number(network.addr()).wrapping_add_signed(by),
        // Negative numbers count from the last address of the network.
        "network" => to_number(network.network()) | (by.cast_unsigned() & to_number(network.hostmask())),
        _ => return Err(format!("{what:?} is neither address nor network")),
    };
    #[allow(clippy::cast_possible_truncation)] // it wraps, as in go-sockaddr
    let address = if network.addr().is_ipv4() { IpAddr::V4((moved as u32).into()) } else { IpAddr::V6(moved.into()) };
    Ok(Interface { address, ..interface })
}

fn to_number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_bits().into(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

fn join(interfaces: &[Interface], what: &str, between: &str) -> Result<String, String> {
    let of = |interface: &Interface| match what.to_ascii_lowercase().as_str() {
        "address" => Ok(interface.address.to_string()),
        "name" => Ok(interface.name.clone()),
        _ => Err(format!("{what:?} is neither address nor name")),
    };
    Ok(interfaces.iter().map(of).collect::<Result<Vec<_>, _>>()?.join(between))
}
