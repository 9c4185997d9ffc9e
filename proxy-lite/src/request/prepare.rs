//! The phase `prepare`: waits as long as an injected fault demands, and arranges the copies of the request for mirrors.

use std::rc::Rc;

use super::failure::Failure;
use super::forward::Forwarding;
use super::wait::{before, delayed};

impl Forwarding<'_> {
    pub(super) async fn prepare(&mut self) -> Result<(), Failure> {
        let Some(state) = &mut self.state else { return Ok(()) };
        before(self.request.info.deadline, delayed(self.client, state.delay)).await??;

        let Some(replay) = &mut state.replay else { return Ok(()) };
        let mirrors = std::mem::take(&mut state.mirrors);
        let pools = Rc::clone(self.pools);
        if !mirrors.is_empty() {
            let copied = move |body: &[u8]| mirrors.into_iter().for_each(|copy| copy.send(body, &pools));
            replay.copied = Some(Box::new(copied));
        }

        // The timeout of the route begins after the delay.
        if !self.request.has_body() {
            replay.keep(&[], true);
        }
        Ok(())
    }
}
