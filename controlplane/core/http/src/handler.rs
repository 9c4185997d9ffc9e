//! What answers the requests of a connection.

use std::convert::Infallible;

use axum::body::{Bytes, HttpBody};
use futures::future::{BoxFuture, ready};
use futures::{FutureExt as _, TryFutureExt as _};
use hyper::body::Incoming;
use hyper::header::{CONNECTION, HeaderValue};
use hyper::{Request, Response, StatusCode, Version};
use tower::{Service, ServiceExt as _};

use crate::{Body, BoxError, grpc};

type Answer = BoxFuture<'static, Result<Response<Body>, BoxError>>;

/// Answers the requests of one connection, and is dropped when the connection ends.
pub struct Handler(Box<dyn Fn(Request<Incoming>) -> Answer + Send>);

impl Handler {
    /// After an error of `answer`, the client gets no response.
    pub fn new<A>(answer: impl Fn(Request<Incoming>) -> A + Send + 'static) -> Self
    where
        A: Future<Output = Result<Response<Body>, BoxError>> + Send + 'static,
    {
        Self(Box::new(move |request| answer(request).boxed()))
    }

    /// A router of axum, or services of tonic. `prepare` sees each request first.
    pub fn of_service<S, B>(service: S, prepare: impl Fn(&mut Request<Incoming>) + Send + 'static) -> Self
    where
        S: Service<Request<Incoming>, Response = Response<B>, Error = Infallible, Future: Send>,
        S: Clone + Send + 'static,
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self::new(move |mut request| {
            prepare(&mut request);
            service.clone().oneshot(request).map_ok(|response| response.map(Body::new)).err_into()
        })
    }

    /// Ends a gRPC call whose response has not begun at the deadline that its client has sent.
    #[must_use]
    pub fn with_grpc_timeout(self) -> Self {
        Self(Box::new(move |request| {
            let limit = request.headers().get(grpc::TIMEOUT).and_then(|value| grpc::grpc_timeout(value.as_bytes()));
            let answer = self.0(request);
            let Some(limit) = limit else { return answer };
            tokio::time::timeout(limit, answer).unwrap_or_else(|_| Ok(grpc::expired())).boxed()
        }))
    }

    /// Refuses an HTTP/1 request whose target and headers exceed the limit. hyper's `max_buf_size` is not exact: it lets
    /// a larger head pass if one read has brought the rest of it.
    #[must_use]
    pub fn with_head_limit(self, max_bytes: usize) -> Self {
        Self(Box::new(move |request| {
            if request.version() != Version::HTTP_2 && head_bytes(&request) > max_bytes {
                return ready(Ok(head_too_large())).boxed();
            }
            self.0(request)
        }))
    }
}

impl hyper::service::Service<Request<Incoming>> for Handler {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Answer;

    fn call(&self, request: Request<Incoming>) -> Answer {
        self.0(request)
    }
}

/// The size of a request's target and headers, without the separators.
fn head_bytes(request: &Request<Incoming>) -> usize {
    let target = request.uri().path_and_query().map_or(0, |target| target.as_str().len());
    let headers: usize = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    target + headers
}

fn head_too_large() -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}
