//! Which proxies a change of policy concerns: those whose resources are built from a topic that the change has touched.
//! If the history does not have the change, too many proxies are concerned, never too few.

use std::collections::BTreeSet;
use std::sync::Arc;

use weft_mesh::ProxyId;
use weft_mesh::plan::ListenerForm;
use weft_model::config_entry::Kind;
use weft_model::{ServiceName, Topic};
use weft_state::history::{Cause, Subject};
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, SharedResources};

/// A sidecar or gateway in the catalog.
#[derive(Clone, Debug)]
pub(super) struct Registered {
    pub(super) id: ProxyId,
    pub(super) service: ServiceName,
    pub(super) create_index: u64,
    pub(super) modify_index: u64,
}

/// The sidecars and gateways in the catalog.
pub(super) fn registered(state: &State) -> Vec<Registered> {
    let (view, mut all) = (StateView::new(state), Vec::new());
    for node in view.nodes() {
        let node = &node.value.name;
        all.extend(view.node_services(node).iter().filter_map(|proxy| {
            Some(Registered {
                service: proxy.value.proxy_identity()?.clone(),
                id: ProxyId { node: node.clone(), id: proxy.value.id.clone() },
                create_index: proxy.create_index,
                modify_index: proxy.modify_index,
            })
        }));
    }
    all
}

/// Returns a function that says whether the change at this Raft index may have touched a topic of policy.
pub(super) fn touched_by(state: &State, index: u64) -> impl Fn(&Topic) -> bool + Sync + '_ {
    let revision = state.revision(index).filter(|revision| revision.cause != Cause::Restore);
    let known: Option<BTreeSet<Topic>> = revision.map(|revision| revision.subjects().flat_map(topics).collect());
    move |topic| match &known {
        Some(known) => known.contains(topic),
        None => is_policy(topic) && state.touched_at(topic) >= index,
    }
}

/// The topics that change with a subject of the history.
fn topics(subject: &Subject) -> Vec<Topic> {
    match subject {
        Subject::Entry(kind, name) => {
            let mut topics = vec![Topic::ConfigEntry(*kind, name.clone()), Topic::ConfigKind(*kind)];
            if *kind == Kind::ServiceIntentions {
                topics.extend([Topic::Intentions(name.as_str().into()), Topic::AllIntentions]);
            }
            topics
        }
        Subject::DefaultPolicy => vec![Topic::DefaultPolicy],
        Subject::CaConfig => vec![Topic::Ca],
    }
}

fn is_policy(topic: &Topic) -> bool {
    matches!(
        topic,
        Topic::ConfigEntry(..)
            | Topic::ConfigKind(_)
            | Topic::Intentions(_)
            | Topic::AllIntentions
            | Topic::DefaultPolicy
            | Topic::Ca
    )
}

/// Whether the change at this Raft index concerns a proxy that has no xDS stream. Compiles the proxy's resources.
pub(super) fn concerns_absent(resources: &Arc<SharedResources>, state: &State, index: u64, proxy: &Registered) -> bool {
    if proxy.create_index > index {
        return false;
    }
    // The proxy may run with the resources of its former registration, which cannot be compiled any more.
    if proxy.modify_index > index {
        return true;
    }
    let compiler = ProxyCompiler::new(Arc::clone(resources), proxy.id.clone());
    let mut compiler = compiler.with_listeners(ListenerForm::Reporting);
    let _ = compiler.update(state, &BTreeSet::new());
    compiler.topics().iter().any(touched_by(state, index))
}
