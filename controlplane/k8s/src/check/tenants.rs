//! The checks of what keeps namespaces apart.

use super::Lines;
use crate::http::Error;
use crate::kubernetes::Object;
use crate::names::NAMESPACE_KEY;
use crate::owners::mirroring::Mirroring;
use crate::settings::Settings;

/// `moves` is what the controller reports about the namespaces that move.
pub(super) fn check(settings: &Settings, namespaces: &[Object], moves: Result<Vec<String>, Error>, lines: &mut Lines) {
    let open = (!settings.enforces_owners()).then(|| {
        "each namespace can change the whole mesh, and run, redirect and open all services that are not mirrored"
            .to_owned()
    });
    let remedy = "change the objects above that would be refused, and run \"weft k8s install --set connectInject.enforceNameOwners=true\"";
    lines.advise("the owners of names are enforced", Ok(open.into_iter().collect()), remedy);

    let mislabelled = namespaces.iter().filter_map(|namespace| {
        let value = namespace.label(NAMESPACE_KEY).filter(|value| Mirroring::parse(value).is_none())?;
        Some(format!(
            "{}: label {NAMESPACE_KEY}: expected mirror, mirror-only or default, found {value:?}",
            namespace.name()
        ))
    });
    let remedy = format!(
        "do what these lines say, give callers outside this cluster the new names, and then run \
         \"kubectl label --overwrite namespace NAME {NAMESPACE_KEY}=mirror-only\", unless the namespace moves back"
    );
    lines.advise("no namespace is moving", moves.map(|moves| mislabelled.chain(moves).collect()), &remedy);
}
