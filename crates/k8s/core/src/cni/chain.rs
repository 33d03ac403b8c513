//! Adds the plugin to a node's network configuration list, and removes it.

use super::{
    PLUGIN,
    plugin::{VERSIONS, is_identifier},
};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The name of the plugin's drop-in file in a network's plugin directory. Runtimes call drop-in plugins in lexical order.
pub const DROP_IN: &str = "zz-praetor-cni.conf";
/// CNI versions without plugin chaining. A runtime does not select them if the configuration offers a later version.
const OBSOLETE: [&str; 2] = ["0.1.0", "0.2.0"];

/// Why the CNI plugin cannot be chained into a node's network configuration.
#[derive(Debug, thiserror::Error)]
pub enum Unchainable {
    /// The file is damaged, or is still being written.
    #[error("it cannot be decoded: {0}")]
    Syntax(#[from] serde_json::Error),
    /// The file configures a single plugin instead of a list, as with Multus.
    #[error("it has no list of plugins")]
    NoList,
    /// A runtime may select a CNI version that the plugin does not support, which would fail every pod.
    #[error("its cniVersion {0:?} is not supported")]
    Version(String),
}

/// A CNI network configuration list (`.conflist`).
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Chain {
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cni_version: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cni_versions: Option<Vec<String>>,
    /// The chained plugins. The field is omitted when empty, because runtimes reject an empty list but accept a missing field.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    plugins: Vec<Plugin>,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

/// The configuration of one plugin, in a list or in a file of its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Plugin {
    /// The name of the plugin's binary.
    #[serde(rename = "type")]
    pub binary: String,
    #[serde(flatten)]
    rest: Map<String, Value>,
}

impl Plugin {
    /// Returns the configuration of `praetor-cni`.
    pub fn ours() -> Self {
        Self { binary: PLUGIN.to_owned(), rest: Map::new() }
    }

    /// Whether the plugin is `praetor-cni`.
    pub fn is_ours(&self) -> bool {
        self.binary == PLUGIN
    }
}

/// Whether container runtimes treat this file name as a network configuration. They use the first such file in lexical order.
pub fn is_configuration(name: &str) -> bool {
    [".conf", ".conflist", ".json"].iter().any(|extension| name.ends_with(extension))
}

impl Chain {
    /// Parses a configuration file.
    ///
    /// # Errors
    /// The file is malformed.
    pub fn parse(text: &[u8]) -> Result<Self, Unchainable> {
        Ok(serde_json::from_slice(text)?)
    }

    /// The binaries of the other plugins in the file.
    pub fn others(&self) -> impl Iterator<Item = &str> {
        self.plugins.iter().filter(|plugin| !plugin.is_ours()).map(|plugin| plugin.binary.as_str())
    }

    /// Returns the name of the network's drop-in plugin directory. Returns `None` if the configuration file lists any plugin but ours.
    pub fn directory(&self) -> Option<&str> {
        self.name.as_deref().filter(|name| is_identifier(name) && self.others().next().is_none())
    }

    /// Checks that the plugin supports every CNI version that a runtime could select. A runtime selects the highest version it knows, or
    /// `cniVersion` if the runtime predates `cniVersions`.
    ///
    /// # Errors
    /// The plugin does not support one of the versions.
    pub fn check_versions(&self) -> Result<(), Unchainable> {
        let offered =
            self.cni_versions.iter().flatten().filter(|version| !OBSOLETE.contains(&version.as_str()));
        let selectable: Vec<_> = self.cni_version.iter().chain(offered).collect();
        match selectable.iter().find(|version| !VERSIONS.contains(&version.as_str())) {
            Some(&unknown) => Err(Unchainable::Version(unknown.clone())),
            None if selectable.is_empty() => Err(Unchainable::Version(String::new())),
            None => Ok(()),
        }
    }

    /// Returns the file with the plugin appended, or `None` if it is already listed at any position. Other chained plugins also move
    /// themselves to the end, so insisting on the last position would cause endless rewrites.
    pub fn with_plugin(&self) -> Option<String> {
        let is_chained = self.plugins.iter().any(Plugin::is_ours);
        (!is_chained).then(|| self.with(self.plugins.iter().chain([&Plugin::ours()])))
    }

    /// Returns the file with the plugin removed, or `None` if the plugin is not listed.
    pub fn without_plugin(&self) -> Option<String> {
        let is_chained = self.plugins.iter().any(Plugin::is_ours);
        is_chained.then(|| self.with(self.plugins.iter().filter(|plugin| !plugin.is_ours())))
    }

    fn with<'a>(&self, plugins: impl Iterator<Item = &'a Plugin>) -> String {
        let list = Self { plugins: plugins.cloned().collect(), ..self.clone() };
        format!("{:#}\n", json!(list))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chain(list: &Value) -> Result<Chain, Unchainable> {
        Chain::parse(list.to_string().as_bytes())
    }

    #[test]
    fn adding_and_removing_the_plugin_keeps_the_rest() {
        let plugins = json!([{ "type": "calico", "mtu": 1440 }, { "type": "portmap" }]);
        let list = json!({ "cniVersion": "0.3.1", "name": "net", "disableCheck": true, "plugins": plugins });
        assert_eq!(chain(&list).unwrap().without_plugin(), None);

        let added = chain(&list).unwrap().with_plugin().unwrap();
        let added = Chain::parse(added.as_bytes()).unwrap();
        assert_eq!(json!(added.plugins[2]), json!({ "type": PLUGIN }));
        assert_eq!(added.others().collect::<Vec<_>>(), ["calico", "portmap"]);
        assert_eq!(added.with_plugin(), None);
        assert_eq!(serde_json::from_str::<Value>(&added.without_plugin().unwrap()).unwrap(), list);
    }

    #[test]
    fn only_a_list_of_a_known_version_is_changed() {
        assert!(matches!(Chain::parse(b"{\"plugins\": ["), Err(Unchainable::Syntax(_))));
        assert!(chain(&json!([])).is_err());
        for list in [json!({ "type": "multus" }), json!({ "name": "../x", "plugins": [{ "type": PLUGIN }] })]
        {
            let chain = chain(&list).unwrap();
            assert_eq!((chain.others().next(), chain.directory()), (None, None), "{list}");
        }
        let check = |list: Value| chain(&list).unwrap().check_versions().map_err(|error| error.to_string());
        let future = Err("its cniVersion \"2.0.0\" is not supported".to_owned());
        assert_eq!(check(json!({ "cniVersion": "2.0.0" })), future);
        assert_eq!(check(json!({ "cniVersion": "1.0.0", "cniVersions": ["1.0.0", "2.0.0"] })), future);
        assert_eq!(check(json!({ "cniVersions": ["0.2.0", "1.1.0"] })), Ok(()));
        assert!(check(json!({ "cniVersion": "0.2.0", "cniVersions": ["1.1.0"] })).is_err());
        assert!(check(json!({})).is_err());
    }
}
