//! The phase `limit`: asks the control plane whether a rate limit that all instances of a service share allows a request.
//! Worker threads ask, and the thread of the xDS client passes the questions on.

use std::sync::OnceLock;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::transport::Channel;
use weft_proto::envoy::extension::rate_limit::RateLimitDescriptor;
use weft_proto::envoy::extension::rate_limit::rate_limit_descriptor::Entry;
use weft_proto::envoy::rate_limits::RateLimitRequest;
use weft_proto::envoy::rate_limits::rate_limit_response::Code;
use weft_proto::envoy::rate_limits::rate_limit_service_client::RateLimitServiceClient;
use weft_proto::message;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::unless_gone;
use crate::filter::SharedLimit;

/// The number of questions that may wait. If there are more, requests are allowed without a question.
const WAITING_MAX: usize = 4096;

/// The only control plane of this process.
static QUESTIONS: OnceLock<mpsc::Sender<Question>> = OnceLock::new();

struct Question {
    /// The name of the limit.
    domain: String,
    answer: oneshot::Sender<bool>,
}

impl Forwarding<'_> {
    pub(super) async fn limit(&mut self) -> Result<(), Failure> {
        let Some(limit) = self.state.as_mut().and_then(|state| state.shared_limit.take()) else { return Ok(()) };
        unless_gone(self.client, Box::pin(ask(&limit))).await?
    }
}

/// Asks whether the limit allows one more request. If the control plane does not answer in time, it does.
pub(super) async fn ask(limit: &SharedLimit) -> Result<(), Failure> {
    let (answer, answered) = oneshot::channel();
    let question = Question { domain: limit.domain.clone(), answer };
    let is_asked = QUESTIONS.get().is_some_and(|questions| questions.try_send(question).is_ok());
    let is_over = is_asked && matches!(timeout(limit.timeout, answered).await, Ok(Ok(false)));
    if is_over { Err(Failure::SharedRateLimit) } else { Ok(()) }
}

/// Answers the questions of this process through the current connection to the control plane.
pub(crate) fn serve(control_plane: watch::Receiver<Option<Channel>>) {
    let (questions, mut asked) = mpsc::channel::<Question>(WAITING_MAX);
    if QUESTIONS.set(questions).is_err() {
        return;
    }

    weft_tasks::spawn(async move {
        while let Some(question) = asked.recv().await {
            // Dropping a question allows its request.
            let Some(channel) = control_plane.borrow().clone() else { continue };
            weft_tasks::spawn(ask_control_plane(channel, question));
        }
    });
}

/// Passes one question to the control plane's rate limit service, and its answer to the waiting request.
async fn ask_control_plane(channel: Channel, question: Question) {
    let Question { domain, mut answer } = question;
    let entries = vec![message!(Entry { key: "generic_key".to_owned(), value: "all".to_owned() })];
    let descriptors = vec![message!(RateLimitDescriptor { entries })];
    let request = message!(RateLimitRequest { domain, descriptors });

    let mut client = RateLimitServiceClient::new(channel);
    let reply = tokio::select! {
        reply = client.should_rate_limit(request) => reply,
        // The request has stopped waiting.
        () = answer.closed() => return,
    };

    match reply {
        Ok(reply) => {
            let is_allowed = reply.get_ref().overall_code != i32::from(Code::OverLimit);
            let _ = answer.send(is_allowed);
        }
        Err(error) => tracing::debug!(%error, "the control plane does not decide about a rate limit"),
    }
}
