//! The chained plugin that the container runtime runs for each pod of the node. It has no credentials.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::{SOCKET, VERSIONS};
use crate::lenient;

/// The longest time by which an agent that hangs delays a pod.
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

/// What the runtime gives a plugin.
pub struct Invocation<'a> {
    /// `CNI_COMMAND`.
    pub command: &'a str,
    /// `CNI_ARGS`.
    pub arguments: &'a str,
    /// `CNI_NETNS`.
    pub netns: &'a str,
    /// The standard input.
    pub config: &'a Value,
    /// Whether the pod must not start without an answer of the agent.
    pub is_required: bool,
}

/// The fields of the network configuration that the plugin passes on unchanged.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PluginConfig {
    cni_version: Value,
    prev_result: Map<String, Value>,
}

/// The message of the plugin to the agent, which closes the connection when it is done.
#[derive(Serialize, Deserialize)]
pub(super) struct NewPod {
    pub(super) namespace: String,
    pub(super) name: String,
    /// Not every runtime passes it.
    pub(super) uid: Option<String>,
    pub(super) netns: PathBuf,
}

/// Runs an operation, and returns its result if it has one. The rules end with the network namespace, so only `ADD` has
/// an effect.
///
/// # Errors
/// The agent has not protected a pod that requires it.
pub async fn plugin(invocation: &Invocation<'_>) -> io::Result<Option<Value>> {
    let PluginConfig { cni_version: version, prev_result: mut result } = lenient::decode(invocation.config);
    Ok(match invocation.command {
        "VERSION" => Some(json!({"cniVersion": version, "supportedVersions": VERSIONS})),
        "ADD" => {
            // Without an answer, a pod of the mesh waits in its init container.
            let answer = tokio::time::timeout(TIMEOUT, tell_agent(invocation)).await;
            if invocation.is_required && !answer?? {
                return Err(io::Error::other("the agent has not protected the pod"));
            }
            result.entry("cniVersion").or_insert(version);
            Some(result.into())
        }
        _ => None,
    })
}

/// Returns whether the agent has closed the network of the pod until its proxy runs.
async fn tell_agent(invocation: &Invocation<'_>) -> io::Result<bool> {
    let argument =
        |key: &str| invocation.arguments.split(';').find_map(|pair| pair.strip_prefix(key)).map(str::to_owned);
    let Some((namespace, name)) = argument("K8S_POD_NAMESPACE=").zip(argument("K8S_POD_NAME=")) else {
        return Ok(false);
    };
    let pod = NewPod { namespace, name, uid: argument("K8S_POD_UID="), netns: invocation.netns.into() };
    let mut agent = UnixStream::connect(SOCKET).await?;
    agent.write_all(&weft_codec::json::to_vec(&pod)?).await?;
    agent.shutdown().await?;
    agent.read(&mut [0]).await.map(|length| length > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_result_of_the_previous_plugin_passes_also_without_an_agent() {
        let result = json!({"cniVersion": "1.0.0", "ips": [{"address": "10.244.0.7/24"}]});
        let config = json!({"cniVersion": "1.0.0", "prevResult": result});
        let arguments = "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web";
        let run = async |command| {
            plugin(&Invocation { command, arguments, netns: "", config: &config, is_required: false }).await.unwrap()
        };
        assert!(
            plugin(&Invocation { command: "ADD", arguments, netns: "", config: &config, is_required: true })
                .await
                .is_err()
        );
        assert_eq!(run("ADD").await, Some(result));
        assert_eq!(run("VERSION").await.unwrap()["supportedVersions"][3], "1.0.0");
        for command in ["DEL", "CHECK", "GC", "STATUS"] {
            assert_eq!(run(command).await, None);
        }
    }
}
