//! `/v1/weft/changes/N`: which of the proxies that a change of policy concerns enforce it.

use std::sync::Arc;
use std::time::Duration;

use http::header::HeaderName;
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use weft_model::acl::AccessLevel::Read;
use weft_model::acl::{GlobalResource, NamedResource, Permission};
use weft_model::{Datacenter, GoDuration};

use crate::answer::{Answer, Outcome};
use crate::call::Call;
use crate::error::ApiError;
use crate::host::{Change, Enforcement, OpenProxy, ServersAsked, VisibleEnforcement};

/// The header with the numbers of enforcing and of concerned proxies: `11/12`.
pub(crate) const ENFORCED: HeaderName = HeaderName::from_static("x-weft-enforced");

const OPERATOR: Permission = Permission::Global(GlobalResource::Operator, Read);

const WAITS_MAX: usize = 1000;
/// The time of a wait whose parameter has no value, and the longest time.
const WAIT_DEFAULT: Duration = Duration::from_secs(10);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// Limits the number of requests that wait for proxies on one server. Clones share the limit.
#[derive(Clone, Debug)]
pub struct ChangeWaits(Arc<Semaphore>);

impl Default for ChangeWaits {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(WAITS_MAX)))
    }
}

/// A request's wait for proxies.
pub(crate) struct Wait {
    pub(crate) duration: Duration,
    _permit: OwnedSemaphorePermit,
}

impl Wait {
    /// The wait that a query parameter asks for; the default one without a value.
    pub(crate) fn of(call: &Call, parameter: &str) -> Result<Self, ApiError> {
        let invalid = |text: &str| {
            ApiError::bad_request(format!("Invalid ?{parameter}: expected a duration such as 10s, found {text:?}"))
        };
        let duration = match call.query.text(parameter) {
            "" => WAIT_DEFAULT,
            text => GoDuration::parse(text).map_err(|_| invalid(text))?.0.min(WAIT_MAX),
        };
        let permit = Arc::clone(&call.host.change_waits.0).try_acquire_owned().map_err(|_| {
            let text = format!("{WAITS_MAX} requests are waiting for proxies on this server: try again later");
            ApiError::new(StatusCode::TOO_MANY_REQUESTS, text)
        })?;
        Ok(Self { duration, _permit: permit })
    }
}

/// How far a change is enforced. The numbers count all proxies of the datacenters that have answered;
/// `open` names those that the token may read.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ChangeReport {
    /// The Raft index of the change; 0 if a secondary datacenter has not copied the write yet.
    change: u64,
    pub(crate) complete: bool,
    enforced: usize,
    concerned: usize,
    open: Vec<OpenRow>,
    servers: ServersAsked,
    /// The other datacenters of the federation.
    datacenters: Vec<DatacenterRow>,
    /// In the response to a write: the body that it has without `enforced`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) result: Option<Value>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct OpenRow {
    /// `None`: this datacenter.
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenter: Option<Datacenter>,
    #[serde(flatten)]
    proxy: OpenProxy,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct DatacenterRow {
    name: Datacenter,
    complete: bool,
    /// Why nothing is known about the proxies of the datacenter; `None` if it has reported them.
    #[serde(skip_serializing_if = "Option::is_none")]
    unreported: Option<String>,
}

impl ChangeReport {
    /// Waits for the proxies that a change concerns, in all datacenters of the federation.
    pub(crate) async fn of(call: &Call, change: Change, max_wait: Duration) -> Self {
        let Some(server) = &call.host.server else { return Self::default() };
        let elsewhere = server.datacenters.enforcement(change, call.token.clone(), max_wait);
        let (here, elsewhere) = tokio::join!(server.proxies.enforcement(change, max_wait), elsewhere);
        let mut report = Self::new(call, change.index, here);
        for (name, answer) in elsewhere {
            let complete = answer.as_ref().is_ok_and(VisibleEnforcement::is_complete);
            let unreported = answer.map(|proxies| report.add(Some(&name), proxies)).err();
            report.complete &= complete;
            report.datacenters.push(DatacenterRow { name, complete, unreported });
        }
        report
    }

    /// The report about the proxies of this datacenter.
    pub(crate) fn new(call: &Call, change: u64, enforcement: Enforcement) -> Self {
        // The token may have been deleted during the wait.
        let acl_filter = call.acl_filter(&call.host.store.current()).ok();
        let is_operator = acl_filter.as_ref().is_some_and(|acl| acl.allows(&OPERATOR));
        let servers = enforcement.servers.clone();
        let proxies = enforcement.visible(|need| is_operator || acl_filter.as_ref().is_some_and(|acl| acl.shows(need)));
        let mut report = Self { change, complete: proxies.is_complete(), servers, ..Self::default() };
        report.add(None, proxies);
        report
    }

    /// The report about a write whose cut of connections has failed.
    pub(crate) fn without_cut(change: u64) -> Self {
        Self { change, ..Self::default() }
    }

    fn add(&mut self, datacenter: Option<&Datacenter>, proxies: VisibleEnforcement) {
        self.enforced += proxies.enforced;
        self.concerned += proxies.concerned;
        self.open.extend(proxies.open.into_iter().map(|proxy| OpenRow { datacenter: datacenter.cloned(), proxy }));
        self.open.truncate(VisibleEnforcement::NAMED_MAX);
    }

    /// The value of the header [`ENFORCED`].
    pub(crate) fn counts(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&format!("{}/{}", self.enforced, self.concerned)).ok()
    }
}

/// Reports how far a change is enforced. Every token that can write policy may ask.
pub(crate) async fn get(call: Call) -> Outcome {
    let index = call.rest.parse::<u64>().ok().filter(|index| *index > 0).ok_or_else(|| {
        ApiError::bad_request(format!("Invalid change {:?}: expected the index in X-Weft-Change", call.rest))
    })?;
    let is_allowed = {
        let acl_filter = call.acl_filter(&call.host.store.current())?;
        [OPERATOR, Permission::Global(GlobalResource::Mesh, Read)].iter().any(|need| acl_filter.allows(need))
    };
    if !is_allowed {
        call.require_now(&Permission::Any(NamedResource::Service, Read))?;
    }
    let since = call.query.get("since").map_or(Some(index), |text| text.parse().ok());
    let since = since.filter(|since| (1..=index).contains(since)).ok_or_else(|| {
        ApiError::bad_request(format!("Invalid ?since: expected the index in X-Weft-Change-Since, from 1 to {index}"))
    })?;
    // A request without a wait asks all servers too, and so counts for the limit.
    let wait = Wait::of(&call, "wait")?;
    let max_wait = if call.query.has("wait") { wait.duration } else { Duration::ZERO };
    if call.host.store.current().index() < index {
        let newest = call.caught_up().await?.index();
        if newest < index {
            return Err(ApiError::not_found(format!("Change {index} not found: the newest index is {newest}")));
        }
    }
    let report = ChangeReport::of(&call, Change { index, since }, max_wait).await;
    let counts = report.counts();
    let mut answer = Answer::json(report);
    answer.headers.extend(counts.map(|counts| (ENFORCED, counts)));
    Ok(answer)
}
