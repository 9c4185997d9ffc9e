//! Which proxies a change of policy concerns: those whose resources are built from a topic that the change has touched.
//! If the history does not have the change, too many proxies are concerned, never too few.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use weft_host::Change;
use weft_mesh::ProxyId;
use weft_mesh::plan::ListenerForm;
use weft_model::catalog::{Indexed, Service};
use weft_model::config_entry::{Chains, Kind, PROXY_DEFAULTS_NAME};
use weft_model::{NodeName, ServiceName, Topic};
use weft_policy::affected::Affected;
use weft_state::history::{Revision, Subject};
use weft_state::revoked::{OWN_REVOCATIONS, PEER_REVOCATIONS};
use weft_state::{State, StateView};
use weft_xds::resources::{ProxyCompiler, SharedResources};

/// A sidecar or gateway in the catalog.
#[derive(Clone, Debug)]
pub(crate) struct Registered {
    pub(crate) id: ProxyId,
    pub(crate) service: ServiceName,
    pub(crate) create_index: u64,
    pub(crate) modify_index: u64,
}

/// The sidecars and gateways in the catalog.
pub(crate) fn registered(state: &State) -> Vec<Registered> {
    let view = StateView::new(state);
    let mut proxies = Vec::new();
    for node in view.nodes() {
        let node = &node.value.name;
        proxies.extend(view.node_services(node).iter().filter_map(|proxy| Registered::of(node, proxy)));
    }
    proxies
}

/// The gateways, the sidecars of these services, and those of `others` that are in the catalog.
pub(crate) fn registered_of(
    state: &State,
    services: &BTreeSet<ServiceName>,
    others: impl Iterator<Item = ProxyId>,
) -> Vec<Registered> {
    let view = StateView::untracked(state);
    let sidecars = services.iter().flat_map(|service| view.mesh_registrations(service));
    let ids = sidecars.map(|(node, sidecar)| (node, &sidecar.id)).chain(state.gateway_ids());
    let mut ids: BTreeSet<_> = ids.map(|(node, id)| ProxyId { node: node.clone(), id: id.clone() }).collect();
    ids.extend(others);
    ids.iter().filter_map(|ProxyId { node, id }| Registered::of(node, &view.own_service(node, id)?)).collect()
}

impl Registered {
    fn of(node: &NodeName, proxy: &Indexed<Service>) -> Option<Self> {
        Some(Self {
            service: proxy.value.proxy_identity()?.clone(),
            id: ProxyId { node: node.clone(), id: proxy.value.id.clone() },
            create_index: proxy.create_index,
            modify_index: proxy.modify_index,
        })
    }
}

/// The only services whose sidecars a change can concern; `None`: any. Intentions concern their destination, and the
/// transparent proxies of the sources that may now call it or not any more. Routes concern the possible callers.
pub(crate) fn services(state: &State, change: Change) -> Option<BTreeSet<ServiceName>> {
    let mut services = BTreeSet::new();
    let mut has_routes = false;
    for subject in change.revision(state)?.subjects() {
        let Subject::Entry(kind, name) = subject else { return None };
        if *kind == Kind::Canary || kind.chains() == Chains::OfService {
            has_routes = true;
            services.insert(name.as_str().into());
        } else if *kind == Kind::NetworkIntentions {
            services.insert(name.as_str().into());
        } else {
            services.insert(kind.destination(name)?);
        }
    }

    if has_routes {
        // A later change may have undone this one, so the states just before and after it count too.
        let before = state.as_of(change.index - 1)?;
        let after = state.as_of(change.index)?;
        services.append(&mut Affected::by(&before, &after).sidecar_services()?);
        services.append(&mut Affected::by(&before, state).sidecar_services()?);
    }

    services.extend(state.sources_changed_since(change.since)?.cloned());
    (!services.iter().any(ServiceName::is_wildcard)).then_some(services)
}

/// Returns a function that says whether a change may have touched a topic of policy.
pub(crate) fn touched_by(state: &State, change: Change) -> impl Fn(&Topic) -> bool + Sync + '_ {
    let known: Option<BTreeSet<Topic>> =
        change.revision(state).map(|revision| revision.subjects().flat_map(topics).collect());
    move |topic| match &known {
        // The history does not say which of these a revision has changed.
        _ if matches!(topic, Topic::Transparent(_)) => state.changed_at(topic) >= change.since,
        Some(known) => known.contains(topic),
        // A wait for revocations is about all that were written so far, so it concerns every proxy, as a new root does.
        None if *topic == Topic::Ca && state.touched_at(&OWN_REVOCATIONS) >= change.index => true,
        None if *topic == Topic::Peerings && state.touched_at(&PEER_REVOCATIONS) >= change.index => true,
        // A peer waits until the proxies here have its roots.
        None => (is_policy(topic) || *topic == Topic::Peerings) && state.touched_at(topic) >= change.since,
    }
}

/// Returns a function that says whether a log entry in a range of indexes may have written something that a change names.
pub(crate) fn builds_on(state: &State, change: Change) -> impl Fn(RangeInclusive<u64>) -> bool + Sync + '_ {
    let of_change = state
        .revisions()
        .skip_while(|revision| revision.index > change.index)
        .take_while(|revision| revision.index >= change.since);
    let subjects: BTreeSet<&Subject> = of_change.flat_map(Revision::subjects).collect();

    move |indexes| {
        let overlaps_change = *indexes.start() <= change.index && *indexes.end() >= change.since;
        if overlaps_change {
            return true;
        }

        let mut earlier =
            state.revisions().filter(|revision| revision.index < change.index && indexes.contains(&revision.index));
        earlier.any(|revision| revision.subjects().any(|subject| subjects.contains(subject)))
    }
}

/// The topics that change with a subject of the history.
fn topics(subject: &Subject) -> Vec<Topic> {
    let mut topics = vec![subject.topic()];
    if let Subject::Entry(kind, name) = subject {
        topics.push(Topic::ConfigKind(*kind));
        // A canary acts as the router and the splitter of its service.
        if *kind == Kind::Canary {
            for derived in [Kind::ServiceRouter, Kind::ServiceSplitter] {
                topics.extend([Topic::ConfigEntry(derived, name.clone()), Topic::ConfigKind(derived)]);
            }
        }
        if *kind == Kind::ProxyDefaults {
            topics.push(Topic::ListenerDefaults);
        }
        if let Some(name) = kind.destination(name) {
            topics.extend([Topic::Intentions(name.watched_as()), Topic::Intentions(name), Topic::AllIntentions]);
        }
    }
    topics
}

pub(crate) fn is_policy(topic: &Topic) -> bool {
    matches!(
        topic,
        Topic::ConfigEntry(..)
            | Topic::ConfigKind(_)
            | Topic::Intentions(_)
            | Topic::AllIntentions
            | Topic::ListenerDefaults
            | Topic::DefaultPolicy
            | Topic::Ca
            | Topic::Cut(_)
            | Topic::Transparent(_)
    )
}

/// Whether a policy change may affect a proxy that has no xDS stream. Unless a cheaper test decides, compiles the
/// proxy's resources to see whether they read a part of the state that the change has touched. `last` keeps the
/// compiled resources alive for the next instance of the service.
pub(crate) fn concerns_absent(
    resources: &Arc<SharedResources>,
    state: &State,
    change: Change,
    proxy: &Registered,
    last: &mut Option<ProxyCompiler>,
) -> bool {
    if proxy.create_index > change.index {
        return false;
    }
    // The proxy may run with the resources of its former registration, which cannot be compiled any more.
    if proxy.modify_index > change.since {
        return true;
    }

    let touches = touched_by(state, change);
    // Each proxy reads these.
    if touches(&Topic::Ca) || touches(&Topic::ConfigEntry(Kind::ProxyDefaults, PROXY_DEFAULTS_NAME.to_owned())) {
        return true;
    }

    let compiler = ProxyCompiler::new(Arc::clone(resources), proxy.id.clone());
    let mut compiler = compiler.with_listeners(ListenerForm::LATEST);
    let _ = compiler.update(state, &BTreeSet::new());
    last.insert(compiler).topics().iter().any(touches)
}
