//! Lets the Envoy of an unhealthy instance ask callers from other clusters to connect again, with GOAWAY or
//! `Connection: close`. The route table turns the filter on, because a changed listener would end running calls.

use weft_mesh::plan::Inbound;
use weft_proto::any;
use weft_proto::envoy::core::DataSource;
use weft_proto::envoy::core::data_source::Specifier;
use weft_proto::envoy::filter::http::lua::lua_per_route::Override;
use weft_proto::envoy::filter::http::lua::{Lua, LuaPerRoute};
use weft_proto::envoy::route::VirtualHost;
use weft_proto::message;

use super::{FilterSettings, Listener};

pub(super) const NAME: &str = "weft.drain";

pub(super) fn config(listener: &Listener<'_>) -> Option<FilterSettings> {
    let Listener::Inbound(spec) = listener else { return None };
    has_filter(spec).then(|| FilterSettings::Fixed(any(&message!(Lua { stat_prefix: "drain".to_owned() }))))
}

pub(in crate::resources) fn add_to_host(host: &mut VirtualHost, spec: &Inbound) {
    if spec.is_draining && has_filter(spec) {
        let specifier = Some(Specifier::InlineString(include_str!("drain.lua").to_owned()));
        let code = Override::SourceCode(message!(DataSource { specifier }));
        let config = message!(LuaPerRoute { r#override: Some(code) });
        host.typed_per_filter_config.insert(NAME.to_owned(), any(&config));
    }
}

const fn has_filter(spec: &Inbound) -> bool {
    spec.form.is_marking() && spec.linked.is_none()
}
