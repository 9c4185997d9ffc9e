//! The client of the REST API of weft's servers.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;
use weft_model::names::namespace::FULL_NAMES;
use weft_model::secret::Secret;
use weft_model::{ErrorCode, Problem};

use crate::http::{Error, Http, Request, encode, unless};
use crate::lenient;
use crate::settings::Settings;

/// The number of requests that [`concurrently`] sends together.
pub(crate) const REQUESTS_MAX: usize = 32;

/// A client of the servers, which changes to the next address when one does not answer. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Servers {
    connect: Arc<dyn Fn(usize) -> Result<Http, Error> + Send + Sync>,
    current: Arc<Mutex<CurrentServer>>,
    token: Option<Secret>,
}

/// The server that gets the requests.
#[derive(Clone)]
struct CurrentServer {
    /// How often the client has changed to the next address.
    failovers: usize,
    client: Http,
}

/// An operation that a transaction has refused.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Refusal {
    pub(crate) op_index: usize,
    pub(crate) what: String,
    #[serde(skip)]
    pub(crate) code: Option<ErrorCode>,
}

/// An ACL policy. A list of policies has no rules.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclPolicy {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) rules: String,
}

/// An ACL token that was just created.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclToken {
    #[serde(rename = "AccessorID")]
    pub(crate) accessor_id: String,
    #[serde(rename = "SecretID")]
    pub(crate) secret_id: String,
}

/// Runs independent requests, and returns their results in order. Concurrent writes share one sync of the servers' disks.
pub(crate) async fn concurrently<T>(
    mut requests: Vec<impl Future<Output = Result<T, Error>>>,
) -> Result<Vec<T>, Error> {
    let mut results = Vec::new();
    while !requests.is_empty() {
        let batch = try_join_all(requests.drain(..REQUESTS_MAX.min(requests.len())));
        results.extend(batch.await?);
    }
    Ok(results)
}

impl Servers {
    pub(crate) fn new(settings: &Settings, ca: Option<&str>) -> Result<Self, Error> {
        let name = settings.tls.as_ref().map(|tls| tls.server_name.clone());
        let ca = ca.map(str::to_owned);
        let urls = settings.server_urls(settings.servers.http_port);
        let connect = move |failovers: usize| {
            let url = urls.get(failovers % urls.len().max(1));
            Http::of(url.map_or("", String::as_str), ca.as_deref(), name.as_deref())
        };

        let current = CurrentServer { failovers: 0, client: connect(0)? };
        Ok(Self { current: Arc::new(Mutex::new(current)), connect: Arc::new(connect), token: None })
    }

    pub(crate) fn with_token(&self, token: Option<Secret>) -> Self {
        Self { token, ..self.clone() }
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Error> {
        self.send(&Method::GET, path, b"").await
    }

    pub(crate) async fn put<T: DeserializeOwned>(&self, path: &str, body: &Value) -> Result<T, Error> {
        self.send(&Method::PUT, path, body.to_string().as_bytes()).await
    }

    /// The JSON value of a key of the key/value store. `None` if the key does not exist.
    pub(crate) async fn value<T: DeserializeOwned>(&self, key: &str) -> Result<Option<T>, Error> {
        unless(StatusCode::NOT_FOUND, self.get(&format!("/v1/kv/{key}?raw")).await)
    }

    /// Like [`Self::get`], for a response that may have nulls in place of lists and maps.
    pub(crate) async fn get_lenient<T: DeserializeOwned + Default>(&self, path: &str) -> Result<T, Error> {
        Ok(lenient::decode(&self.get(path).await?))
    }

    pub(crate) async fn create_token(&self, token: &Value) -> Result<AclToken, Error> {
        Ok(lenient::decode(&self.put("/v1/acl/token", token).await?))
    }

    /// Deletes a local ACL token if it exists, also without the primary. The end of a pod is no reason to revoke its certificates.
    pub(crate) async fn delete_token(&self, accessor: &str) -> Result<(), Error> {
        self.delete(&format!("/v1/acl/token/{}?revoke=false&local", encode(accessor))).await
    }

    /// Deletes an object if it exists.
    pub(crate) async fn delete(&self, path: &str) -> Result<(), Error> {
        match self.write::<IgnoredAny>(&Method::DELETE, path, b"").await {
            Err(Error::Status { status: StatusCode::NOT_FOUND, .. }) | Ok(_) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Runs a transaction of operations in JSON. Returns its results, or the operations that made it fail.
    pub(crate) async fn transact<T: DeserializeOwned>(
        &self,
        operations: &[&str],
        note: &str,
    ) -> Result<Result<T, Vec<Refusal>>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Failed {
            errors: Vec<Refusal>,
        }

        let path = format!("/v1/txn?note={}", encode(note));
        let body = format!("[{}]", operations.join(","));
        let error = match self.write(&Method::PUT, &path, body.as_bytes()).await {
            Ok(results) => return Ok(Ok(results)),
            Err(error) => error,
        };

        if let Error::Status { problem: Some(problem), .. } = &error {
            let refusals = problem.errors.iter().filter_map(|cause| {
                Some(Refusal {
                    op_index: cause.operation?,
                    what: cause.detail.clone(),
                    code: ErrorCode::named(&cause.code),
                })
            });
            let refusals: Vec<_> = refusals.collect();
            return if refusals.is_empty() { Err(error) } else { Ok(Err(refusals)) };
        }

        // Older servers list the refused operations in a body with status 409.
        if let Error::Status { status: StatusCode::CONFLICT, text, .. } = &error
            && let Ok(failed) = weft_codec::json::from_str::<Failed>(text)
        {
            let with_code = |refusal: Refusal| Refusal { code: ErrorCode::of(&refusal.what), ..refusal };
            return Ok(Err(failed.errors.into_iter().map(with_code).collect()));
        }
        Err(error)
    }

    /// Whether the error of a transaction or a deletion is due to its content, so that other writes may succeed.
    pub(crate) fn have_refused(error: &Error) -> bool {
        // At the quota, deletions and changes of health pass when they are sent alone.
        let is_about_content = error.has(ErrorCode::QuotaExceeded)
            || (error.is(StatusCode::CONFLICT) && !error.has(ErrorCode::StaleIndex))
            || error.is(StatusCode::INTERNAL_SERVER_ERROR);
        // Status 403 means that the servers do not know the token.
        is_about_content || (error.is_refusal() && !error.is(StatusCode::FORBIDDEN))
    }

    /// Sends a write that is safe to retry. Like Consul, older servers use status 500 both for outages and for some refusals.
    /// That status is returned only if healthy servers give the same error twice; otherwise it becomes `Unreachable`.
    async fn write<T: DeserializeOwned>(&self, method: &Method, path: &str, body: &[u8]) -> Result<T, Error> {
        let first = match self.send(method, path, body).await {
            Err(error @ Error::Status { problem: Some(_), .. }) => {
                let is_outage =
                    error.is(StatusCode::INTERNAL_SERVER_ERROR) || error.is(StatusCode::SERVICE_UNAVAILABLE);
                return Err(if is_outage { Error::Unreachable(error.to_string()) } else { error });
            }
            Err(error) if error.is(StatusCode::INTERNAL_SERVER_ERROR) => error,
            outcome => return outcome,
        };

        // A consistent read succeeds only if the servers have a leader.
        let has_timed_out = first.has(ErrorCode::TimedOut);
        let first_message = first.to_string();
        if has_timed_out || self.get::<IgnoredAny>("/v1/catalog/service/consul?consistent").await.is_err() {
            return Err(Error::Unreachable(first_message));
        }

        match self.send(method, path, body).await {
            Err(second) if second.is(StatusCode::INTERNAL_SERVER_ERROR) && second.to_string() != first_message => {
                Err(Error::Unreachable(second.to_string()))
            }
            outcome => outcome,
        }
    }

    /// Sends a request, and repeats it while a rate limit refuses it. Otherwise, a round with more requests than a burst
    /// would begin again forever.
    async fn send<T: DeserializeOwned>(&self, method: &Method, path: &str, body: &[u8]) -> Result<T, Error> {
        const REPEATS_MAX: usize = 5;

        let mut repeats = 0;
        loop {
            match self.send_once(method, path, body).await {
                Err(error) if error.has(ErrorCode::RateLimited) && repeats < REPEATS_MAX => repeats += 1,
                outcome => return outcome,
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Sends a request to the current server. If that server is unavailable, later requests go to the next one.
    async fn send_once<T: DeserializeOwned>(&self, method: &Method, path: &str, body: &[u8]) -> Result<T, Error> {
        let CurrentServer { failovers, client } = self.current.lock().clone();
        let request = Request {
            token: self.token.as_ref().map(Secret::reveal),
            headers: &[FULL_NAMES, ("accept", Problem::ACCEPT)],
            ..Request::new(method, path, body)
        };
        let outcome = client.send(request).await;

        // A server that is cut off from the others answers that it has no leader.
        if matches!(&outcome, Err(Error::Unreachable(_) | Error::Status { code: Some(ErrorCode::NoLeader), .. })) {
            // With one address for all servers, a new client has new connections, which may reach another server.
            let next = (self.connect)(failovers + 1)?;
            let mut current = self.current.lock();
            // A concurrent request may have failed over already.
            if current.failovers == failovers {
                *current = CurrentServer { failovers: failovers + 1, client: next };
            }
        }
        outcome
    }
}
