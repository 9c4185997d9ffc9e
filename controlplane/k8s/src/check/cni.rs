//! The check of the CNI plugin.

use super::{Installation, Lines};
use crate::kubernetes::resource::DAEMON_SET;
use crate::kubernetes::{Key, Object};

pub(super) async fn check(installation: &Installation<'_>, lines: &mut Lines) {
    let Installation { kubernetes, settings } = installation;
    let Some(namespace) = &settings.inject.cni_namespace else { return };
    let key = Key { namespace: namespace.clone(), ..settings.own("cni") };
    let details = kubernetes.read::<Object>(&DAEMON_SET.path_of(&key)).await.map(|agents| {
        let [ready, wanted] =
            ["numberReady", "desiredNumberScheduled"].map(|field| agents.status[field].as_u64().unwrap_or_default());
        Vec::from_iter((ready < wanted.max(1)).then(|| format!("{ready} of {wanted} pods are ready")))
    });
    let remedy = format!(
        "kubectl -n {namespace} describe daemonset,pods -l app.kubernetes.io/component=cni; its namespace needs the Pod Security level privileged"
    );
    lines.section = "CNI plugin";
    lines.require("its agent runs on each node", details, &remedy);
}
