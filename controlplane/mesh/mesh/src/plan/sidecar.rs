//! The steps of planning a sidecar.

use std::sync::Arc;

use weft_model::catalog::Proxy;
use weft_model::config_entry::Kind;
use weft_state::StateView;

use super::{
    Asked, ListenerForm, ListenerLimits, Listeners, Plan, about_upstream, detection, exposed, extensions, filters,
    identity, inbound, outbound, peers, server_names, telemetry, transparent,
};
use crate::opaque::Opaque;
use crate::{Mesh, Notice, effective, names, no_effect};

/// Adds all parts of a sidecar to its plan.
pub(super) fn whole(
    mut plan: Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    form: ListenerForm,
    asked: Option<&Asked>,
) -> Option<Plan> {
    let service = Arc::clone(&plan.registration);
    no_effect::proxy(&format!("proxy {}", service.id), service.proxy.as_ref()?, &mut plan.notices);
    let effective = effective::proxy(view, &service);
    let listeners = listeners(&mut plan, mesh, view, &effective, form);
    inbound::add(&mut plan, view, &service, &effective, &listeners);
    add_upstreams(&mut plan, mesh, view, &effective, &listeners, asked);
    exposed::add(&mut plan, mesh, view, &service, &effective, form);
    patch(&mut plan, &listeners);
    Some(plan)
}

/// Adds what all listeners of a sidecar use, and returns their settings.
pub(super) fn listeners(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    effective: &Proxy,
    form: ListenerForm,
) -> Listeners {
    let service = Arc::clone(&plan.registration);
    plan.notices.extend(identity(&plan.service, mesh));
    if let Some(defaults) = view.config_entry(Kind::ServiceDefaults, plan.service.as_str()) {
        plan.of_entries.extend(no_effect::entry(&defaults.value));
    }
    plan.of_entries.extend(mesh.ignored_defaults(view));
    peers::add_callers(plan, view);
    Listeners {
        form,
        tracing: telemetry::add_tracing(plan, &Opaque::new(&format!("proxy {}", service.id), [&effective.config])),
        extensions: filters::of_sidecar(plan, mesh, view, &service, effective, form),
        raised: ListenerLimits::raised(&effective.config),
        is_sidecar: true,
        is_adaptive: super::resilience::is_on(view, &effective.config),
        detects_protocols: form == ListenerForm::BuiltInProxy && detection::is_on(view, &effective.config),
    }
}

/// Adds the registered upstreams, and those of transparent mode.
pub(super) fn add_upstreams(
    plan: &mut Plan,
    mesh: &Mesh,
    view: &StateView<'_>,
    effective: &Proxy,
    listeners: &Listeners,
    asked: Option<&Asked>,
) {
    let service = Arc::clone(&plan.registration);
    let mut used = outbound::Used::by(plan);
    for (registered, upstream) in service.proxy.iter().flat_map(|proxy| &proxy.upstreams).zip(&effective.upstreams) {
        // In transparent mode, an upstream without an address only provides settings.
        if effective.is_transparent() && upstream.local_bind_port == 0 && upstream.local_bind_socket_path.is_empty() {
            continue;
        }

        let about = about_upstream(&service.id, registered);
        no_effect::upstream(&about, registered, &mut plan.notices);
        let add = if upstream.server_names().is_empty() { outbound::add } else { server_names::add };
        match add(plan, &mut used, mesh, view, &about, listeners, upstream) {
            Ok(parts) => plan.parts.extend(parts),
            Err(reason) => {
                let notice = Notice::new(about, format!("{reason}; the upstream has no listener"));
                plan.omitted.insert(names::upstream(registered), notice.clone());
                plan.notices.push(notice);
            }
        }
    }

    if effective.is_transparent() {
        let context = transparent::SidecarContext { mesh, view, sidecar: &service, proxy: effective, listeners };
        transparent::add(plan, context, asked);
    }
}

/// Applies the user's changes of resources to all parts.
pub(super) fn patch(plan: &mut Plan, listeners: &Listeners) {
    let patches = &listeners.extensions.patches;
    if !patches.is_empty() {
        plan.parts =
            std::mem::take(&mut plan.parts).into_iter().map(|part| extensions::patched(part, patches)).collect();
    }
}
