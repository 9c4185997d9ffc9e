//! Settings of the web UI: the block `ui_config`, and Consul's older keys `ui`, `ui_dir` and `ui_content_path`.

use std::path::PathBuf;

use serde_json::Value;
use weft_host::http_settings::{Origin, Ui};
use weft_model::Faults;

use super::read;

/// The configured values of the UI's keys; `None`: the key is not set.
#[derive(Debug, Default)]
pub(super) struct UiDraft {
    pub(super) enabled: Option<bool>,
    pub(super) content_path: Option<String>,
    pub(super) dir: Option<PathBuf>,
    pub(super) agents: Vec<Origin>,
}

pub(super) fn origins(value: &Value) -> Result<Vec<Origin>, String> {
    read::texts(value)?.iter().map(|url| Origin::parse(url).map_err(|error| error.to_string())).collect()
}

/// The settings of the UI; `None`: it is off. By default it is on with `--dev`, and as in Consul also with a directory.
pub(super) fn settings(draft: UiDraft, dev: bool, faults: &mut Faults) -> Option<Ui> {
    if !draft.enabled.unwrap_or(dev) && draft.dir.is_none() {
        return None;
    }
    let ui = Ui::new(draft.content_path.as_deref().unwrap_or(Ui::CONTENT_PATH), draft.dir, draft.agents);
    ui.map_err(|reason| faults.say(format!("ui_config.content_path: {reason}"))).ok()
}
