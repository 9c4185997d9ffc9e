//! An HTTP API as a value that listeners and other callers in the process share.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::extract::Request;
use axum::response::Response;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Map};
use tower::Service;

type Answering = BoxFuture<'static, Response>;

/// Answers the requests of the REST API. `axum::Router` would match each path again, and clone a service for each request.
#[derive(Clone)]
pub struct Router(Arc<dyn Fn(Request) -> Answering + Send + Sync>);

impl Router {
    pub fn new(answer: impl Fn(Request) -> Answering + Send + Sync + 'static) -> Self {
        Self(Arc::new(answer))
    }

    pub fn answer(&self, request: Request) -> Answering {
        self.0(request)
    }
}

impl From<axum::Router> for Router {
    fn from(routes: axum::Router) -> Self {
        Self::new(move |request| routes.clone().call(request).map(|Ok(response)| response).boxed())
    }
}

impl Service<Request> for Router {
    type Response = Response;
    type Error = Infallible;
    type Future = Map<Answering, fn(Response) -> Result<Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        self.answer(request).map(Ok)
    }
}
