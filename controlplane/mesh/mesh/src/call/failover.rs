//! Which targets of a leg get its calls now.

use weft_model::discovery_chain::Target;

/// The targets that can get calls, among those that are `up`: the first one, and the next one after each that `refuses`
/// the [handshake](super::Guard::refuses_handshake).
pub fn taken<'t>(up: &mut dyn Iterator<Item = &'t Target>, refuses: &dyn Fn(&Target) -> bool) -> Vec<&'t Target> {
    let mut goes_on = true;
    up.take_while(|target| std::mem::replace(&mut goes_on, target.is_guarded() && refuses(target))).collect()
}
