//! Stores the keys that the leader has fetched for a `jwt-provider`.

use weft_model::catalog::Indexed;
use weft_model::config_entry::{FetchedKeys, Kind};
use weft_model::{Reply, Topic};

use super::Txn;

impl Txn {
    pub(super) fn jwt_keys_set(&mut self, provider: &str, fetched: &FetchedKeys) -> Reply {
        let exists = self.state.config.contains_key(&(Kind::JwtProvider, provider.to_owned()));
        let former = self.state.jwt_keys.get(provider);
        if exists && former.is_none_or(|former| *former.value != *fetched) {
            let stored = Indexed::written(fetched.clone(), former, self.index);
            self.state.jwt_keys.insert(provider.to_owned(), stored);
            self.touch(Topic::JwtKeys);
        }
        Reply::Done
    }
}
