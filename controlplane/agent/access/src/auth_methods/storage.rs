//! Prepares an auth method for storage: validates it, and encrypts its secrets if there is a seal key.

use serde_json::Value;
use weft_ca::seal::secret::is_sealed_text;
use weft_ca::seal::{Keyring, is_sealed};
use weft_host::access::AuthMethodError;
use weft_model::acl::AuthMethod;
use weft_state::{State, StateView};

use super::check;

/// Validates a new or changed auth method and returns it as it is stored: with its secrets encrypted if there is a seal
/// key.
pub(crate) fn stored(keys: &Keyring, mut method: AuthMethod, state: &State) -> Result<AuthMethod, AuthMethodError> {
    let former = StateView::new(state).auth_method(&method.name).map(|former| former.value);
    if let Some(former) = &former {
        keep_forms(keys, &mut method, former);
    }

    for (key, text) in method.secrets() {
        let is_kept = former.as_ref().is_some_and(|former| secret(former, key) == Some(text));
        if is_sealed_text(text) && !is_kept {
            return Err(AuthMethodError::ForeignSecret { key: key.to_owned() });
        }
        if !is_sealed_text(text) && !text.is_empty() && keys.is_empty() && is_sealed_in(state) {
            return Err(AuthMethodError::NoSealingKey { key: key.to_owned() });
        }
    }

    match keys.open_method(&method) {
        Ok(open) => check(&open).map_err(AuthMethodError::InvalidConfig)?,
        // This server cannot decrypt the auth method's secrets: validate the other settings only. The secrets were
        // validated before their encryption.
        Err(_) => check(&method).map_err(AuthMethodError::InvalidConfig)?,
    }
    Ok(keys.seal_method(&method)?)
}

/// An unchanged secret keeps its encrypted form, so that writing the same auth method again changes nothing.
fn keep_forms(keys: &Keyring, method: &mut AuthMethod, former: &AuthMethod) {
    let Ok(open) = keys.open_method(former) else { return };
    for (key, text) in method.secrets_mut() {
        if secret(&open, &key) == Some(text.as_str()) {
            secret(former, &key).unwrap_or_default().clone_into(text);
        }
    }
}

fn secret<'a>(method: &'a AuthMethod, key: &str) -> Option<&'a str> {
    let found = method.config.iter().find(|(known, _)| known.eq_ignore_ascii_case(key));
    found.map(|(_, value)| value).and_then(Value::as_str)
}

/// Whether the state has an encrypted private key of the CA or an encrypted secret of an auth method.
fn is_sealed_in(state: &State) -> bool {
    let view = StateView::new(state);
    let has_sealed = |method: &AuthMethod| method.secrets().iter().any(|(_, text)| is_sealed_text(text));
    view.ca().is_some_and(|ca| ca.value.roots.iter().any(|root| is_sealed(&root.signing_key)))
        || view.auth_methods().iter().any(|method| has_sealed(&method.value))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;
    use weft_model::acl::AclOp;
    use weft_model::{Command, Envelope, RequestId, Timestamp};

    use super::*;

    fn keys(byte: u8) -> Keyring {
        use base64::Engine as _;
        Keyring::read(&base64::engine::general_purpose::STANDARD.encode([byte; 32])).unwrap()
    }

    fn method(secret: &str) -> AuthMethod {
        let ca = rcgen::generate_simple_self_signed(vec!["k".to_owned()]).unwrap().cert.pem();
        let config = json!({ "Host": "https://k", "CACert": ca, "ServiceAccountJWT": secret });
        let Value::Object(config) = config else { unreachable!() };
        AuthMethod { name: "k".to_owned(), kind: "kubernetes".to_owned(), config, ..AuthMethod::default() }
    }

    fn with(method: &AuthMethod) -> State {
        let command = Command::Acl(Box::new(AclOp::MethodSet(Box::new(method.clone()))));
        let envelope = Envelope::new(RequestId { origin: 1, sequence: 1 }, 0, Timestamp(0), command);
        let outcome = weft_state::apply(&State::default(), 1, &envelope);
        outcome.reply.unwrap();
        outcome.state
    }

    #[test]
    fn secrets_are_encrypted_once_and_then_unchanged() {
        let clear = method("a.b.c");
        let sealed = stored(&keys(1), clear.clone(), &State::default()).unwrap();
        assert!(is_sealed_text(secret(&sealed, "ServiceAccountJWT").unwrap()));
        let state = with(&sealed);
        assert_eq!(stored(&keys(1), clear.clone(), &state).unwrap(), sealed, "the same secret again");
        assert_eq!(stored(&keys(1), sealed.clone(), &state).unwrap(), sealed, "the stored form written back");
        assert_eq!(stored(&Keyring::default(), sealed.clone(), &state).unwrap(), sealed, "also without the seal key");
        assert_eq!(stored(&Keyring::default(), clear.clone(), &State::default()).unwrap(), clear);
    }

    #[test]
    fn plain_secrets_beside_encrypted_ones_and_foreign_encrypted_secrets_are_refused() {
        let sealed = stored(&keys(1), method("a.b.c"), &State::default()).unwrap();
        let refused = stored(&Keyring::default(), method("d.e.f"), &with(&sealed)).unwrap_err().to_string();
        assert!(refused.contains("connect.ca_seal_key_file"), "{refused}");
        let refused = stored(&keys(1), sealed, &State::default()).unwrap_err().to_string();
        assert!(refused.contains("is an encrypted secret"), "{refused}");
        let refused = stored(&keys(1), method("no token"), &State::default()).unwrap_err().to_string();
        assert!(refused.contains("not a valid JWT"), "{refused}");
    }
}
