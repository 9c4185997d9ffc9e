//! The stages by which a CA changes its trust domain.

use weft_ca::{CaKey, config, retirement, rotation};
use weft_model::retirement::Stage;
use weft_names::TrustDomain;

use crate::common::{HOUR, domain, inputs, now};

#[test]
fn the_previous_domain_and_root_are_accepted_until_the_drain_has_ended() {
    let old = domain().to_string();
    let new = TrustDomain::of_cluster("22222222-3333-4444-5555-666666666666").unwrap();
    let first =
        rotation::bootstrap(&domain(), &config::default_config(), &inputs(now()), &mut CaKey::generate).unwrap();

    let staged = retirement::with_new_domain(&first, &new, HOUR, &inputs(now()), &mut CaKey::generate).unwrap();
    assert_eq!(staged.leaf_domain(), old);
    assert_eq!(staged.retiring().unwrap().alias(), Some(new.as_str()));
    assert_eq!(retirement::advance(&staged, now().plus(HOUR)).unwrap(), None);

    let mut state = rotation::activate(&staged, now()).unwrap();
    assert_eq!((state.leaf_domain(), state.trust_domain.as_str()), (new.as_str(), old.as_str()));
    assert!(state.active_root().unwrap().intermediate_certs.is_empty());

    while let Some(next) = retirement::advance(&state, now()).unwrap() {
        state = next;
    }
    let draining = state.retiring().unwrap();
    assert_eq!((draining.stage, draining.alias(), state.roots.len()), (Stage::Draining, Some(old.as_str()), 2));

    let last = retirement::advance(&state, now().plus(HOUR)).unwrap().unwrap();
    assert_eq!((last.trust_domain.as_str(), last.roots.len()), (new.as_str(), 1));
    assert_eq!(last.retiring().unwrap().refused_domain(), Some(old.as_str()));
    assert!(last.revoked.contains_key(&first.roots[0].id));
}
