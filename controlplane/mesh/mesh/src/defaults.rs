//! Whose defaults the proxies have where those of weft and Consul differ: `ConsulDefaults` of the `mesh` entry.

use weft_state::StateView;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Defaults {
    Weft,
    Consul,
}

impl Defaults {
    pub(crate) fn of(view: &StateView<'_>) -> Self {
        if view.mesh().is_some_and(|mesh| mesh.consul_defaults) { Self::Consul } else { Self::Weft }
    }

    pub(crate) const fn are_consuls(self) -> bool {
        matches!(self, Self::Consul)
    }
}
