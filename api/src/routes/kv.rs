//! Routes: kv.

use weft_host::audit::Audit;

use super::{param, task};
use crate::limits::BodyLimit;
use crate::namespace::Namespaces::Refused;
use crate::route::Access::{KeyRead, KeyWrite};
use crate::route::Verb::{Delete, Put};
use crate::route::{Form, Param, Route, Scans};
use crate::v1::kv;

const INDEX: Param = param(
    "cas",
    Form::Number,
    "Write only if the key's ModifyIndex still has this value; 0: only if the key does not exist.",
);

pub(super) const ROUTES: &[Route] = &[
    Route::read("/v1/kv/{key}", KeyRead, Refused, kv::get)
        .scans(Scans::Keys)
        .params(&[
            param("raw", Form::Flag, "Return only the value, without JSON."),
            param("recurse", Form::Flag, "Return all keys with this prefix."),
            param("keys", Form::Flag, "Return only the names of all keys with this prefix."),
            param("separator", Form::Text, "With `keys`: cut names after the first separator past the prefix."),
        ])
        .answers_or("KeysOrNames", "text/plain")
        .statuses(&[404])
        .about("Read a key, all keys with a prefix, or only their names"),
    Route::act(Put, "/v1/kv/{key}", KeyWrite, Refused, task!(kv::put))
        .params(&[
            param("flags", Form::Number, "A number stored with the key, for use by clients."),
            INDEX,
            param("acquire", Form::Uuid, "Lock the key with this session."),
            param("release", Form::Uuid, "Release this session's lock on the key."),
        ])
        .bytes("application/octet-stream")
        .body_max(BodyLimit::Value)
        .answers("Bool")
        .audit(Audit::Data)
        .about("Write a key; optionally check its ModifyIndex, or acquire or release its lock"),
    Route::act(Delete, "/v1/kv/{key}", KeyWrite, Refused, task!(kv::delete))
        .params(&[INDEX, param("recurse", Form::Flag, "Delete all keys with this prefix.")])
        .answers("Bool")
        .audit(Audit::Data)
        .about("Delete a key, or all keys with a prefix"),
];
