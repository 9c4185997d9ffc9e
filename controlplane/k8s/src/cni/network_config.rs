//! Adds a plugin to a network configuration and removes it. The file belongs to another product, so all its other bytes
//! stay. No IO.

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::plugin::VERSIONS;
use crate::lenient;

/// A list of plugins that is not empty.
pub(super) struct NetworkConfig<'a> {
    content: &'a str,
    plugins: Vec<Plugin>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Plugin {
    #[serde(rename = "type")]
    name: String,
    /// The position in the file after the plugin's object.
    #[serde(skip)]
    end: usize,
}

impl<'a> NetworkConfig<'a> {
    pub(super) fn parse(content: &'a str) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct List<'a> {
            cni_version: String,
            #[serde(borrow, default)]
            plugins: Vec<&'a RawValue>,
        }

        let list: List<'_> = serde_json::from_str(content).map_err(|error| error.to_string())?;
        if list.plugins.is_empty() || !VERSIONS.contains(&list.cni_version.as_str()) {
            return Err(format!("expected a list of plugins with one of the versions {}", VERSIONS.join(", ")));
        }

        let plugins = list.plugins.iter().map(|plugin| plugin.get()).map(|plugin| {
            let fields: Value = serde_json::from_str(plugin).unwrap_or_default();
            // The text of a raw value is a slice of the file's content.
            let start = plugin.as_ptr().addr() - content.as_ptr().addr();
            Plugin { end: start + plugin.len(), ..lenient::decode(&fields) }
        });
        Ok(Self { content, plugins: plugins.collect() })
    }

    /// The type of the plugin that creates the network.
    pub(super) fn first(&self) -> &str {
        &self.plugins[0].name
    }

    /// The content with a plugin at the end; `None` if it has the plugin.
    pub(super) fn with(&self, name: &str) -> Option<String> {
        let (before, after) = self.content.split_at(self.plugins.last()?.end);
        self.plugins
            .iter()
            .all(|plugin| plugin.name != name)
            .then(|| format!("{before}, {}{after}", json!({"type": name})))
    }

    /// The content without a chained plugin; `None` if it lacks the plugin.
    pub(super) fn without(&self, name: &str) -> Option<String> {
        let pair = self.plugins.windows(2).find(|pair| pair[1].name == name)?;
        Some([&self.content[..pair[0].end], &self.content[pair[1].end..]].concat())
    }
}

#[cfg(test)]
mod tests {
    use super::NetworkConfig;

    #[test]
    fn a_file_gets_its_bytes_back() {
        let original = "{\"plugins\": [\r\n {\"type\": \"bridge\", \"x\": \"ä]\"}\r\n], \"cniVersion\": \"0.3.1\"}\r\n";
        let with = |content: &str, name| NetworkConfig::parse(content).unwrap().with(name);
        let without = |content: &str, name| NetworkConfig::parse(content).unwrap().without(name);
        let both = with(&with(original, "weft-cni").unwrap(), "other").unwrap();
        assert_eq!((with(&both, "weft-cni"), without(original, "weft-cni")), (None, None));
        assert_eq!(without(&without(&both, "weft-cni").unwrap(), "other").unwrap(), original);
        for unusable in
            [&original[..20], &original.replace("0.3.1", "0.2.0"), r#"{"cniVersion": "1.0.0", "type": "a"}"#]
        {
            assert!(NetworkConfig::parse(unusable).is_err(), "{unusable}");
        }
    }
}
