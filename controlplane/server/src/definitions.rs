//! Services and checks from the configuration files: registered at every start and reload, and deregistered when they
//! are removed from the files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use serde::{Deserialize, Serialize};
use weft_base::secret_file::Durability;
use weft_host::TransparentSidecars;
use weft_mesh::{Mesh, Scope, Written, review, review_on_client};
use weft_model::catalog::{Node, Service};
use weft_model::command::Target;
use weft_model::feature::REGISTRATION_CAS;
use weft_model::intention::DefaultPolicy;
use weft_model::names::namespace;
use weft_model::registration::{CheckBody, Registration, ServiceDefinition, ServiceRegistration};
use weft_model::{ApplyError, CheckId, Command, ErrorCode, ServiceId};
use weft_raft::disk::is_no_space;
use weft_settings::{Config, Definitions};
use weft_state::{ProposeError, StateView, Store};

use crate::common::Common;

/// The pause between two attempts to register on a full disk.
const RETRY: Duration = Duration::from_secs(1);

/// The services and checks that the configuration files defined at the last registration, without those registered over
/// the API.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Named {
    services: BTreeSet<ServiceId>,
    checks: BTreeSet<CheckId>,
    /// The tags that the files gave the services with `EnableTagOverride`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tags: BTreeMap<ServiceId, Vec<String>>,
}

/// Updates the catalog to match the services and checks in the configuration files. `former` are earlier definitions
/// that the caller knows, in addition to those recorded in the data directory.
pub(crate) async fn register(common: &Common, former: Option<&Definitions>) -> anyhow::Result<()> {
    let store = &common.store;
    let node = &common.node.get();
    let definitions = common.definitions.read().clone();
    let path = common.config.data_dir.as_ref().map(|dir| dir.join("definitions.json"));
    let kept: Named = path.as_deref().and_then(read).unwrap_or_default();
    let is_reload = former.is_some();
    let former = former.map(|former| Named::by(former, node)).unwrap_or_default().and(kept.clone());
    let mut named = Named::default();
    for definition in &definitions.services {
        named.services.insert(definition.service_id());
        let mut registration = of_service(definition, node, store, &common.config, &common.transparent_sidecars)?;
        for ServiceRegistration { service, .. } in &mut registration.services {
            if service.enable_tag_override {
                named.tags.insert(service.id.clone(), service.tags.clone());
                // Earlier versions kept no record of the tags, and their servers applied the file at each start.
                let may_have_changed = common.config.server && !kept.tags.contains_key(&service.id);
                if !is_reload && !may_have_changed {
                    keep_overridden_tags(service, &kept, &StateView::new(&store.current()), node);
                }
            }
        }
        common.local_checks.registering(&registration, &definition.token);
        let written = registration.services.iter().map(|service| service.service.id.clone());
        let written: Vec<_> = written.map(|id| Written::Instance { node: node.name.clone(), id }).collect();
        let command = Command::Register(Box::new(registration));
        store.propose(command).await.with_context(|| format!("service {:?}", definition.name.as_str()))?;
        log_notices(common, node, &written);
    }
    for definition in &definitions.checks {
        let registration = of_valid_check(definition, node, store)?;

        // A service is written together with its checks, so a check's token must not replace that of its service.
        let is_owner = |service: &&ServiceDefinition| {
            registration.checks.iter().any(|check| check.service_id == service.service_id())
        };
        let service_token = definitions.services.iter().find(is_owner).map(|service| &service.token);
        let token = service_token.filter(|token| !token.is_empty()).unwrap_or(&definition.token);
        common.local_checks.registering(&registration, token);

        named.checks.extend(registration.checks.iter().map(|check| check.id.clone()));
        let command = Command::Register(Box::new(registration));
        store.propose(command).await.with_context(|| format!("check {:?}", definition.name))?;
    }
    for target in removed(&former, &named) {
        store.propose(Command::Deregister { node: node.name.clone(), target }).await?;
    }
    update_other_sidecars(common, node).await?;
    match path {
        Some(path) if named != kept => {
            let bytes = weft_codec::json::to_vec(&named)?;
            weft_base::secret_file::replace(&path, &bytes, Durability::Synced)
                .with_context(|| path.display().to_string())
        }
        Some(_) | None => Ok(()),
    }
}

/// Gives a service with `EnableTagOverride` its stored tags, unless the tags in its file have changed. As in Consul, a
/// restart keeps the tags that others have written, and a reload does not.
fn keep_overridden_tags(service: &mut Service, previous: &Named, view: &StateView<'_>, node: &Node) {
    if previous.tags.get(&service.id).is_some_and(|tags| *tags != service.tags) {
        return;
    }
    if let Some(stored) = view.own_service(&node.name, &service.id)
        && stored.value.enable_tag_override
    {
        service.tags.clone_from(&stored.value.tags);
    }
}

/// The registration of a service of the configuration files, with its sidecar and its checks.
pub(crate) fn of_service(
    definition: &ServiceDefinition,
    node: &Node,
    store: &Store,
    config: &Config,
    transparent_sidecars: &TransparentSidecars,
) -> anyhow::Result<Registration> {
    let mut registration = definition.clone().into_registration(node, config.listen.sidecar_ports, true)?;
    transparent_sidecars.apply(&StateView::new(&store.current()), &mut registration)?;
    StateView::new(&store.current()).settle_ports(&mut registration);
    registration.checks.iter_mut().for_each(|check| check.definition.from_file = true);
    Ok(registration)
}

/// The registration of a check of the configuration files, whose service must be registered.
pub(crate) fn of_valid_check(definition: &CheckBody, node: &Node, store: &Store) -> anyhow::Result<Registration> {
    let service = ServiceId::from(namespace::join(&definition.namespace, &definition.service_id));
    if !service.is_empty() && StateView::new(&store.current()).own_service(&node.name, &service).is_none() {
        let check = &definition.name;
        let service = service.as_str();
        bail!("check {check:?} of the configuration: service_id {service:?} is not a service of this agent");
    }
    Ok(of_check(definition, node))
}

/// Applies a change of `transparent_sidecars` to the sidecars that were registered over the API.
async fn update_other_sidecars(common: &Common, node: &Node) -> anyhow::Result<()> {
    let stored = StateView::new(&common.store.current()).node_services(&node.name);
    for stored in stored.iter().filter(|stored| stored.value.proxy.is_some()) {
        while let Some(update) = sidecar_update(common, node, &stored.value.id)? {
            match common.store.propose(Command::Register(Box::new(update))).await {
                Ok(_) => break,
                Err(ProposeError::Refused(ApplyError::Stale)) => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// The registration that brings a stored sidecar in line with `transparent_sidecars`; `None` if it needs none.
fn sidecar_update(common: &Common, node: &Node, id: &ServiceId) -> anyhow::Result<Option<Registration>> {
    let state = common.store.current();
    let view = StateView::new(&state);
    let Some(stored) = view.own_service(&node.name, id) else { return Ok(None) };

    let cas = (state.level() >= REGISTRATION_CAS).then_some(stored.modify_index);
    let services = vec![ServiceRegistration { service: Service::clone(&stored.value), cas, ..Default::default() }];
    let former =
        Registration { node: node.clone(), skip_node_update: true, keep_status: true, services, checks: Vec::new() };

    let mut registration = former.clone();
    common.transparent_sidecars.apply(&view, &mut registration)?;
    Ok((registration != former).then_some(registration))
}

/// Registers a client agent's definitions when it starts. Returns false if its disk has no space for their changes.
pub(crate) async fn try_register(common: &Common) -> anyhow::Result<bool> {
    let Err(error) = register(common, None).await else { return Ok(true) };
    let is_refused = matches!(error.downcast_ref(), Some(ProposeError::Unavailable(why)) if ErrorCode::of(why) == Some(ErrorCode::DiskFull));
    if is_refused || error.downcast_ref().is_some_and(is_no_space) { Ok(false) } else { Err(error) }
}

/// Registers a client agent's definitions as soon as its disk has space for them.
pub(crate) async fn register_later(common: Common) {
    tracing::warn!("the disk is full: changed services and checks of the configuration wait until there is space");
    loop {
        tokio::time::sleep(RETRY).await;
        match try_register(&common).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => return tracing::error!("cannot register the definitions of the configuration: {error:#}"),
        }
    }
}

/// Logs which settings of a service have no effect. Over the API, the response contains these notices.
fn log_notices(common: &Common, node: &Node, written: &[Written]) {
    // The default intention policy does not matter here: notices about intentions are not about this service's
    // settings.
    let scope = Scope {
        datacenter: node.datacenter.clone(),
        default_policy: DefaultPolicy::Allow,
        unsealer: None,
        dns_domains: Vec::new(),
    };
    let mesh = Mesh::new(scope);
    let state = common.store.current();
    let view = StateView::new(&state);
    let review = if common.config.server { review } else { review_on_client };
    for notice in written.iter().flat_map(|written| review(&mesh, &view, written, &|_| true)) {
        tracing::warn!("{notice}");
    }
}

impl Named {
    fn by(definitions: &Definitions, node: &Node) -> Self {
        let checks = definitions.checks.iter().flat_map(|check| of_check(check, node).checks);
        Self {
            services: definitions.services.iter().map(ServiceDefinition::service_id).collect(),
            checks: checks.map(|check| check.id).collect(),
            tags: BTreeMap::new(),
        }
    }

    fn and(mut self, other: Self) -> Self {
        self.services.extend(other.services);
        self.checks.extend(other.checks);
        self
    }
}

fn of_check(definition: &CheckBody, node: &Node) -> Registration {
    let mut check = definition.clone().into_check(&node.name, &definition.name, &definition.name);
    check.move_to(&definition.namespace);
    check.definition.from_file = true;
    Registration {
        node: node.clone(),
        skip_node_update: true,
        checks: vec![check],
        keep_status: true,
        ..Registration::default()
    }
}

fn removed(former: &Named, named: &Named) -> Vec<Target> {
    let services = former.services.difference(&named.services).cloned().map(Target::Service);
    services.chain(former.checks.difference(&named.checks).cloned().map(Target::Check)).collect()
}

fn read(path: &Path) -> Option<Named> {
    weft_codec::json::from_slice(&std::fs::read(path).ok()?).ok()
}
