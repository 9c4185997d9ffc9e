//! The CNI plugin and its agent, with CRI-O's library and the plugin `bridge`. CRI-O deletes a pod with the list of plugins
//! that it has cached at the pod's start. `WEFT_OCICNI` is the folder into which `scripts/ocicni.sh` builds the programs.
#![cfg(feature = "k8s")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use serde_json::json;
use weft_testkit::{Host, Process, SECOND, Scratch, binary, in_own_network, until};

struct Node {
    scratch: Scratch,
    programs: PathBuf,
}

impl Node {
    fn with_programs(programs: PathBuf) -> Self {
        let node = Self { scratch: Scratch::new(), programs };
        node.sh("mkdir bin net netns cache; mount -t tmpfs none netns");
        // Otherwise the bridge changes its address with its ports, which fails its CHECK.
        node.sh("ip link add cni0 address 02:00:00:00:00:01 type bridge");
        for plugin in ["bridge", "host-local"] {
            symlink(node.programs.join(plugin), node.path("bin").join(plugin)).unwrap();
        }
        let ipam = json!({"type": "host-local", "subnet": "10.244.0.0/24", "dataDir": node.path("ipam")});
        let config = json!({"cniVersion": "1.1.0", "name": "pods", "plugins": [{"type": "bridge", "ipam": ipam}]});
        fs::write(node.path("net/pods.conflist"), config.to_string()).unwrap();
        // The agent needs no answer of the API server to install the plugin.
        let kubeconfig = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": "http://127.0.0.1:1"}}],
        });
        fs::write(node.path("kubeconfig"), kubeconfig.to_string()).unwrap();
        node
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    /// Runs a script that has to succeed in the node's folder, and returns its output.
    fn sh(&self, script: &str) -> String {
        Host::OWN.sh(&format!("cd {:?}; {script}", self.scratch.path()))
    }

    fn ocicni(&self, operation: &str) -> String {
        self.sh(&format!("'{}' \"$PWD\" {operation}", self.programs.join("ocicni").display()))
    }

    fn add(&self, pod: &str) {
        self.sh(&format!("touch netns/{pod}; unshare --net=netns/{pod} true"));
        let result = self.ocicni(&format!("add {pod}"));
        assert!(result.contains("\"address\": \"10.244.0."), "{pod}: {result}");
    }

    fn has_address(&self, pod: &str) -> bool {
        self.sh("cat ipam/pods/*").contains(pod)
    }

    fn delete(&self, pod: &str) {
        self.ocicni(&format!("check {pod}"));
        assert!(self.has_address(pod), "{pod}");
        self.ocicni(&format!("del {pod}"));
        assert!(!self.has_address(pod), "{pod}");
    }

    fn config(&self) -> String {
        fs::read_to_string(self.path("net/pods.conflist")).unwrap()
    }

    fn agent(&self) -> Process {
        let mut command = Command::new(binary());
        command.args(["k8s", "cni", "agent", "--node=node"]).env("KUBECONFIG", self.path("kubeconfig"));
        for name in ["bin", "net", "netns"] {
            command.arg(format!("--{name}-dir")).arg(self.path(name));
        }
        Process::start("agent", &mut command, self.scratch.path())
    }

    async fn until_installed(&self) {
        until("the configuration has the plugin", 20 * SECOND, async || self.config().contains("weft-cni")).await;
    }
}

async fn stop(mut agent: Process) {
    agent.signal("TERM");
    assert!(agent.exit().await.success());
}

#[tokio::test]
#[ignore = "needs CRI-O's library: make nightly"]
async fn cri_o_deletes_pods_without_the_cni_agent() {
    if !in_own_network() {
        return;
    }
    let node = Node::with_programs(weft_testkit::program_from("WEFT_OCICNI", "scripts/ocicni.sh"));
    let original = node.config();
    let mut agent = node.agent();
    node.until_installed().await;
    let installed = node.config();
    let while_replaced: Vec<_> = (0..8).map(|number| format!("replaced-{number}")).collect();
    for pod in ["running", "killed", "removed", "rebooted", "lost", "read-only"] {
        node.add(pod);
    }
    while_replaced.iter().for_each(|pod| node.add(pod));
    node.delete("running");
    agent.kill();
    node.delete("killed");
    // The successor replaces the files meanwhile.
    fs::write(node.path("net/pods.conflist"), &original).unwrap();
    let agent = node.agent();
    while_replaced.iter().for_each(|pod| node.delete(pod));
    node.until_installed().await;

    stop(agent).await;
    assert_eq!(node.config(), original);
    node.delete("removed");
    assert_eq!(node.sh("ls bin"), "bridge\nhost-local\nweft-cni\n");
    // A reboot ends the network namespace, and keeps the cache.
    node.sh("umount netns/rebooted; rm netns/rebooted");
    node.ocicni("del rebooted");
    assert!(!node.has_address("rebooted"));

    // A runtime has not read the new configuration yet, or another product has restored the former one.
    fs::write(node.path("net/pods.conflist"), &installed).unwrap();
    node.ocicni("status");
    node.add("late");
    node.delete("late");

    node.sh("mount --bind -o ro bin bin");
    let mut refused = node.agent();
    assert!(!refused.exit().await.success());
    assert!(refused.log().contains("Read-only file system"), "{}", refused.log());
    assert_eq!(node.config(), original);
    node.delete("read-only");
    node.sh("umount bin");

    let agent = node.agent();
    node.until_installed().await;
    node.add("reinstalled");
    node.ocicni("gc reinstalled");
    assert!(node.has_address("reinstalled") && !node.has_address("lost"));

    node.sh("cp bin/weft-cni intact; truncate --size 4096 bin/weft-cni");
    let is_repaired = async || fs::read(node.path("bin/weft-cni")).unwrap() == fs::read(node.path("intact")).unwrap();
    until("the agent repairs the plugin", 10 * SECOND, is_repaired).await;
    node.add("damaged");
    node.delete("damaged");
    stop(agent).await;
    node.delete("reinstalled");
    node.sh("umount --lazy netns");
}

#[tokio::test]
async fn the_cni_agent_installs_only_what_works_and_its_plugin_needs_no_other_file() {
    if !in_own_network() {
        return;
    }
    let node = Node::with_programs(PathBuf::from("/unused"));
    let original = node.config();
    let is_refused = async |reason: &str| {
        let mut agent = node.agent();
        assert!(!agent.exit().await.success());
        assert!(agent.log().lines().last().unwrap().contains(reason), "{}", agent.log());
        assert_eq!(node.config(), original);
        assert_eq!(node.sh("ls bin"), "bridge\nhost-local\n");
    };

    node.sh("mount --bind -o noexec bin bin");
    is_refused("the plugin does not run").await;
    node.sh("umount bin; mount --bind /bin/false \"$(command -v nft)\"");
    is_refused("the nftables rules do not work").await;
    node.sh("umount \"$(command -v nft)\"");

    let agent = node.agent();
    node.until_installed().await;
    assert_eq!(node.sh("bin/weft-cni --ping; nft list ruleset"), "");
    node.sh("rm bin/weft-cni");
    until("the plugin is back", 10 * SECOND, async || node.path("bin/weft-cni").exists()).await;
    stop(agent).await;

    // This root directory has no shell, no library and no agent.
    let add =
        r#"echo '{"prevResult":{"cniVersion":"1.0.0"}}' | CNI_COMMAND=ADD CNI_ARGS=K8S_POD_UID=a chroot bin /weft-cni"#;
    assert_eq!(node.sh(add), "{\"cniVersion\":\"1.0.0\"}\n");
    node.sh("mkdir bin/weft-cni.pods; touch bin/weft-cni.pods/a");
    Host::OWN.fails_with(&format!("cd {:?}; {add}", node.scratch.path()), "\"code\":11").await;
    node.sh("umount --lazy netns");
}
