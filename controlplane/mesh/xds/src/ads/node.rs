//! Checks the xDS node in the requests of an ADS stream.

use tonic::Status;
use weft_model::envoy::EnvoyVersion;
use weft_names::namespace;
use weft_proto::envoy::core::{Node, node::UserAgentVersionType};
use weft_proto::google::protobuf::value::Kind;
use weft_proto::message;

/// Returns the xDS node of a stream's first request if it has an ID and a supported Envoy version.
pub(super) fn check_first(node: Option<Node>, envoy_min: EnvoyVersion) -> Result<Node, Status> {
    let Some(node) = node.filter(|node| !node.id.is_empty()) else {
        return Err(Status::invalid_argument(
            "the first request of the stream has no node ID: set it to the service ID of the registered sidecar",
        ));
    };
    match envoy_version(&node) {
        Some(version) if version < envoy_min => Err(Status::failed_precondition(format!(
            "Envoy {version} is not supported: upgrade to Envoy {envoy_min} or newer"
        ))),
        Some(_) | None => {
            let id = full_id(&node);
            Ok(message!(Node { id, ..node }))
        }
    }
}

/// The ID of the proxy's registration. The bootstraps of Consul and Nomad have its namespace only in the metadata.
fn full_id(node: &Node) -> String {
    match node.metadata.as_ref().and_then(|metadata| metadata.fields.get("namespace")?.kind.as_ref()) {
        Some(Kind::StringValue(given)) if namespace::is_valid(given) => namespace::join(given, &node.id),
        Some(_) | None => node.id.clone(),
    }
}

/// Checks that the xDS node of a later request, if it has one, has the same ID as that of the first request.
pub(super) fn check_unchanged(node: Option<&Node>, id: &str) -> Result<(), Status> {
    match node {
        Some(node) if !node.id.is_empty() && node.id != id && full_id(node) != id => Err(Status::invalid_argument(
            format!("the node ID changed from {id:?} to {:?}: open a new stream for another node", node.id),
        )),
        Some(_) | None => Ok(()),
    }
}

/// The name and version of the xDS client, for display.
pub(super) fn agent(node: &Node) -> String {
    let version = match &node.user_agent_version_type {
        Some(UserAgentVersionType::UserAgentVersion(text)) => text.clone(),
        Some(UserAgentVersionType::UserAgentBuildVersion(build)) => {
            let version = build.version.unwrap_or_default();
            let major = version.major_number;
            let minor = version.minor_number;
            format!("{major}.{minor}.{}", version.patch)
        }
        Some(_) | None => String::new(),
    };
    format!("{} {version}", node.user_agent_name).trim().to_owned()
}

/// The Envoy version of an xDS client; `None` for other clients, and for an Envoy that does not send its version.
pub fn envoy_version(node: &Node) -> Option<EnvoyVersion> {
    if node.user_agent_name != "envoy" {
        return None;
    }
    match node.user_agent_version_type.as_ref()? {
        UserAgentVersionType::UserAgentBuildVersion(build) => {
            let version = build.version.as_ref()?;
            Some(EnvoyVersion { major: version.major_number, minor: version.minor_number })
        }
        UserAgentVersionType::UserAgentVersion(text) => EnvoyVersion::parse(text),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use weft_model::envoy::OLDEST;

    use super::*;

    fn envoy(version: &str) -> Node {
        message!(Node {
            id: "web".into(),
            user_agent_name: "envoy".into(),
            user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(version.into())),
        })
    }

    #[test]
    fn a_node_without_an_id_is_refused() {
        for node in [None, Some(Node::default())] {
            let status = check_first(node, OLDEST).unwrap_err();
            assert_eq!(status.code(), tonic::Code::InvalidArgument);
        }
    }

    #[test]
    fn an_old_envoy_is_refused_with_both_versions_in_the_text() {
        let status = check_first(Some(envoy("1.30.1")), OLDEST).unwrap_err();
        assert_eq!(status.code(), tonic::Code::FailedPrecondition);
        assert!(status.message().contains("1.30"), "{}", status.message());
        assert!(status.message().contains("1.37"), "{}", status.message());
    }

    #[test]
    fn supported_unknown_and_foreign_versions_pass() {
        for version in ["1.37.0", "1.40.2", "2.0.0", "", "devel"] {
            check_first(Some(envoy(version)), OLDEST).unwrap();
        }
        let foreign = message!(Node { user_agent_name: "gRPC Go".into(), ..envoy("1.2.3") });
        check_first(Some(foreign), OLDEST).unwrap();
    }

    #[test]
    fn the_node_may_be_left_out_later_but_not_change() {
        check_unchanged(None, "web").unwrap();
        check_unchanged(Some(&envoy("1.40.0")), "web").unwrap();
        check_unchanged(Some(&envoy("1.40.0")), "api").unwrap_err();
    }
}
