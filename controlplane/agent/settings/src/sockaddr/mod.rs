//! Expands go-sockaddr templates in addresses, such as `{{ GetPrivateIP }}` or `{{ GetPrivateInterfaces | include
//! "network" "10.0.0.0/8" | attr "address" }}`, so that many machines can share a file.
//!
//! ```text
//! text ─parse─> literals and pipelines ─functions over the interfaces─> text with addresses
//! ```

mod functions;
mod interface;
mod parse;
mod render;

use interface::Interface;
use render::Scope;

/// Why a go-sockaddr template gives no addresses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    #[error("{template:?}: {reason}")]
    Invalid { template: String, reason: String },
    #[error("{template:?}: no address of this machine matches")]
    NoMatch { template: String },
    /// The network interfaces cannot be listed.
    #[error("{0}")]
    Interfaces(String),
}

pub(super) fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// Replaces each template in the text with the matching addresses of this machine.
///
/// # Errors
/// A template is invalid or matches no address, or the interfaces cannot be listed.
pub fn expand(text: &str) -> Result<String, TemplateError> {
    if is_template(text) {
        expand_for(text, &interface::all().map_err(TemplateError::Interfaces)?)
    } else {
        Ok(text.to_owned())
    }
}

fn expand_for(text: &str, interfaces: &[Interface]) -> Result<String, TemplateError> {
    let invalid = |reason| TemplateError::Invalid { template: text.to_owned(), reason };
    let pieces = parse::pieces(text).map_err(invalid)?;
    let expanded = Scope::of(interfaces).render(&pieces).map_err(invalid)?;
    if expanded.trim().is_empty() { Err(TemplateError::NoMatch { template: text.to_owned() }) } else { Ok(expanded) }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::interface::interface;
    use super::*;

    /// Interfaces with a default route, a container bridge, a /32 network, and a public address.
    fn machine() -> Vec<Interface> {
        vec![
            interface("lo", "127.0.0.1/8", &["up", "loopback"]),
            interface("docker0", "172.17.0.1/16", &["up", "broadcast"]),
            interface("eth0", "10.1.2.3/24", &["up", "broadcast", "default"]),
            interface("eth0", "fd00::3/64", &["up", "broadcast", "default"]),
            interface("eth0", "fe80::1/64", &["up", "broadcast", "default"]),
            interface("ens5", "192.168.7.9/32", &["up", "broadcast"]),
            interface("wan0", "8.8.4.4/29", &["up", "point-to-point"]),
            interface("old0", "10.9.9.9/24", &["broadcast"]),
        ]
    }

    #[test]
    fn templates_expand_as_in_go_sockaddr() {
        for (template, found) in [
            ("{{ GetPrivateIP }}", "10.1.2.3"),
            ("{{GetPublicIP}}", "8.8.4.4"),
            ("{{ GetInterfaceIP \"eth0\" }}", "10.1.2.3"),
            ("{{ GetInterfaceIP `ens5` }}", "192.168.7.9"),
            ("{{ GetInterfaceIP \"^ens.\" }}", "192.168.7.9"),
            ("{{ GetInterfaceIPs \"eth0\" }}", "10.1.2.3 fd00::3 fe80::1"),
            ("{{ GetPrivateIPs }}", "172.17.0.1 10.1.2.3 10.9.9.9 192.168.7.9 fd00::3"),
            ("{{ GetPublicIPs }}", "8.8.4.4"),
            ("127.0.0.1 {{ GetPrivateIP }}", "127.0.0.1 10.1.2.3"),
            ("{{ GetPrivateIP }}:8300", "10.1.2.3:8300"),
            ("{{ range GetDefaultInterfaces | limit 2 }}{{ . | attr `address` }} {{ end }}", "10.1.2.3 fd00::3 "),
            (
                "{{ with $all := GetPublicInterfaces }}{{ range $all -}} {{ attr `address` . }}{{ end }}{{ end }}",
                "8.8.4.4",
            ),
            (
                "{{range $i, $e := GetDefaultInterfaces}}{{if $i}},{{end}}{{attr `address` $e}}{{end}}",
                "10.1.2.3,fd00::3,fe80::1",
            ),
            // Examples from Consul's documentation.
            ("{{ GetPrivateInterfaces | include \"network\" \"10.0.0.0/8\" | attr \"address\" }}", "10.1.2.3"),
            (
                "{{ GetAllInterfaces | include \"name\" \"^eth\" | include \"flags\" \"forwardable|up\" | attr \"address\" }}",
                "10.1.2.3",
            ),
            (
                "{{ GetPrivateInterfaces | exclude \"type\" \"ipv6\" | join \"address\" \" \" }}",
                "10.1.2.3 172.17.0.1 192.168.7.9",
            ),
            (
                "{{ GetPrivateInterfaces | exclude \"name\" \"docker.*\" | exclude \"type\" \"IPv6\" | join \"address\" \" \" }} \
                 {{ GetAllInterfaces | include \"flags\" \"loopback\" | join \"address\" \" \" }}",
                "10.1.2.3 192.168.7.9 127.0.0.1",
            ),
            ("{{ GetDefaultInterfaces | exclude \"type\" \"ipv6\" | limit 1 | attr \"address\" }}", "10.1.2.3"),
            ("{{ GetAllInterfaces | include \"rfc\" \"1918\" | sort \"-address\" | attr \"address\" }}", "192.168.7.9"),
            ("{{ GetAllInterfaces | include \"size\" \"32\" | attr \"name\" }}", "ens5"),
            (
                "{{ GetPrivateInterfaces | include \"type\" \"IP\" | math \"network\" \"+1\" | attr \"address\" }}",
                "10.1.2.1",
            ),
            ("{{ GetPrivateInterfaces | math \"address\" \"+5\" | limit 1 | join \"address\" \" \" }}", "10.1.2.8"),
            ("{{- GetPrivateInterfaces | offset 1 | attr \"address\" -}}", "fd00::3"),
            (
                "{{ GetAllInterfaces | sort \"name\" | unique \"name\" | join \"name\" \",\" }}",
                "docker0,ens5,eth0,lo,old0,wan0",
            ),
        ] {
            assert_eq!(expand_for(template, &machine()).as_deref(), Ok(found), "{template}");
        }
    }

    #[test]
    fn errors_quote_the_template() {
        for (template, why) in [
            ("{{ GetInterfaceIP \"no-such-one\" }}", "no address of this machine matches"),
            ("{{ GetPrivateIP", "is not closed by }}"),
            ("{{ GetInterfaceIP \"eth0 }}", "has no closing quote"),
            ("{{ }}", "has an empty part"),
            ("{{ GetPrivatIP }}", "GetPrivatIP is not supported; did you mean \"GetPrivateIP\"?"),
            ("{{ GetPrivateInterfaces }}", "end the template with attr \"address\" or join \"address\" \" \""),
            ("{{ GetInterfaceIP }}", "GetInterfaceIP does not take these arguments"),
            ("{{ GetPrivateInterfaces | include \"colour\" \"red\" | attr \"address\" }}", "\"colour\""),
            ("{{ GetAllInterfaces | include \"name\" \"(\" | attr \"address\" }}", "regular expression"),
            ("{{ GetAllInterfaces | include \"network\" \"ten\" | attr \"address\" }}", "\"ten\" is not a network"),
            ("{{ range GetAllInterfaces }}", "is not closed by {{ end }}"),
            ("{{ range GetPrivateIP }}{{ end }}", "range needs a list"),
        ] {
            let fault = expand_for(template, &machine()).unwrap_err().to_string();
            assert!(fault.contains(why) && fault.contains("{{"), "{template}: {fault}");
        }
        assert_eq!(expand("10.0.0.1").as_deref(), Ok("10.0.0.1"), "text without a template is unchanged");
    }

    #[test]
    fn the_interfaces_of_this_machine_are_listed() {
        assert_eq!(expand("{{ GetInterfaceIPs \"lo\" }}").unwrap().split(' ').next(), Some("127.0.0.1"));
    }
}
