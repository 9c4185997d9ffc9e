//! The table of the calls that a server answers. Each feature adds its own.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::{Call, Message};

type Answering = BoxFuture<'static, Result<Bytes, String>>;

/// The handlers of calls, by name.
#[derive(Default)]
pub struct Handlers(BTreeMap<&'static str, Box<dyn Fn(Bytes) -> Answering + Send + Sync>>);

impl Handlers {
    /// Lets `handler` answer a call. The handler gets a clone of `state` with each question; its error refuses the call.
    ///
    /// # Panics
    /// Another handler has the name of the call.
    pub fn add<Q: Message, A: Message, S, F>(
        &mut self,
        call: Call<Q, A>,
        state: &S,
        handler: impl Fn(S, Q) -> F + Copy + Send + Sync + 'static,
    ) where
        S: Clone + Send + Sync + 'static,
        F: Future<Output = Result<A, String>> + Send + 'static,
    {
        let name = call.name;
        let state = state.clone();
        let answer = move |question: Bytes| {
            let state = state.clone();
            async move { Call::new(name).answer(&question, |question| handler(state, question)).await }.boxed()
        };
        assert!(self.0.insert(name, Box::new(answer)).is_none(), "two calls have the name {name:?}");
    }

    /// Lets `run` drive the answers of the handlers so far, for example on other threads.
    #[must_use]
    pub fn run_by(self, run: &(impl Fn(Answering) -> Answering + Clone + Send + Sync + 'static)) -> Self {
        let mut all = Self::default();
        for (name, handler) in self.0 {
            let run = run.clone();
            all.0.insert(name, Box::new(move |question| run(handler(question))));
        }
        all
    }

    /// Answers a call; `None` if no handler has its name.
    #[must_use]
    pub fn answer(&self, name: &str, question: Bytes) -> Option<Answering> {
        self.0.get(name).map(|handler| handler(question))
    }
}
