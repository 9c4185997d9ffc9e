//! Checks the settings in the services and config entries of an agent's files, as the REST API checks those of a request.

use anyhow::Context as _;
use weft_mesh::{restrictions, settings_without_effect};
use weft_model::catalog::Node;
use weft_model::config_entry::ProxyDefaults;
use weft_model::settings::Place;
use weft_settings::Config;

use super::{Cause, Findings};

pub(super) fn check(config: &Config, findings: &mut Findings) {
    for entry in &config.entries {
        if let Some(defaults) = entry.document::<ProxyDefaults>()
            && let Err(faults) = restrictions::protections(&defaults.config, Place::ProxyDefaults).into_result()
        {
            findings.record(Cause::Invalid, Err(faults).context("config_entries.bootstrap: proxy-defaults"));
            continue;
        }

        for notice in settings_without_effect(entry) {
            findings.warnings.push(format!("config_entries.bootstrap: {notice}"));
        }
    }

    for definition in &config.definitions.services {
        // The registration itself reports a definition that is invalid for other reasons.
        let Ok(registration) =
            definition.clone().into_registration(&Node::default(), config.listen.sidecar_ports, true)
        else {
            continue;
        };
        for registered in &registration.services {
            let checked = restrictions::invalid_protections(&registered.service).into_result();
            findings.record(Cause::Invalid, checked.with_context(|| format!("service {:?}", definition.name.as_str())));
        }
    }
}
