//! The phase `prepare`: waits as long as an injected fault demands, applies the route's changes to the request, and arranges
//! its copies for mirrors. As in Envoy, this follows the authorization services, which see the request of the client.

use std::rc::Rc;

use super::failure::Failure;
use super::forward::Forwarding;
use super::mirror::{MirroredRequest, SampledMirror};
use super::wait::{before, delayed};

impl Forwarding<'_> {
    pub(super) async fn prepare(&mut self) -> Result<(), Failure> {
        let Some(state) = &mut self.state else { return Ok(()) };
        before(self.request.info.deadline, delayed(self.client, state.delay)).await??;

        let Some(changes) = &state.changes else { return Ok(()) };
        let mut head = std::mem::take(&mut self.request.head);
        let entry = self.request.entry(self.caller, None);
        changes.change_request(&mut head, &entry);

        let mut mirrors = Vec::new();
        if let Some(forward) = changes.forward() {
            for SampledMirror { position, target } in std::mem::take(&mut state.mirrors) {
                let mirror = &forward.mirrors[position];
                let body = self.request.body.clone();
                mirrors.push(MirroredRequest::new(mirror, target, &head, body, forward.timeouts, &entry));
            }
        }
        self.request.record.update_request(&head);
        self.request.head = head;

        let Some(replay) = &mut state.replay else { return Ok(()) };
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
