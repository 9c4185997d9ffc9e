//! Signs tokens, for tests.
#![allow(clippy::unwrap_used)]

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaEncoding, RsaKeyPair};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};

/// A private or a symmetric key.
#[derive(Debug)]
pub struct Signer {
    id: String,
    algorithm: &'static str,
    key: Private,
}

#[derive(Debug)]
enum Private {
    Rsa(RsaKeyPair),
    /// A key with the name of its curve.
    Ecdsa(EcdsaKeyPair, &'static str),
    Ed25519(Ed25519KeyPair),
    Symmetric([u8; 32]),
}

impl Signer {
    /// Creates a new key for ES256 with this ID.
    #[must_use]
    pub fn new(id: &str) -> Self {
        Self::of_kind(id, "ES256")
    }

    /// Creates a new key for this algorithm.
    ///
    /// # Panics
    /// The system has no random numbers.
    #[must_use]
    pub fn of_kind(id: &str, algorithm: &'static str) -> Self {
        let ecdsa = |algorithm, curve| Private::Ecdsa(EcdsaKeyPair::generate(algorithm).unwrap(), curve);
        let key = match algorithm {
            "ES256" => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            "ES384" => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            "ES512" => ecdsa(&signature::ECDSA_P521_SHA512_FIXED_SIGNING, "P-521"),
            "EdDSA" => Private::Ed25519(Ed25519KeyPair::generate().unwrap()),
            "HS256" | "HS384" | "HS512" => {
                let mut secret = [0; 32];
                aws_lc_rs::rand::fill(&mut secret).unwrap();
                Private::Symmetric(secret)
            }
            _ => Private::Rsa(RsaKeyPair::generate(KeySize::Rsa2048).unwrap()),
        };
        Self { id: id.to_owned(), algorithm, key }
    }

    /// The public or symmetric key as a JWK.
    #[must_use]
    pub fn jwk(&self) -> Value {
        let number = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let mut jwk = match &self.key {
            Private::Rsa(key) => {
                // The place of the modulus in the DER form of a key with 2048 bits.
                let n = number(&key.public_key().as_ref()[9..265]);
                json!({"kty": "RSA", "n": n, "e": "AQAB"})
            }
            Private::Ecdsa(key, curve) => {
                // The first byte only marks the point as uncompressed.
                let point = &key.public_key().as_ref()[1..];
                let (x, y) = point.split_at(point.len() / 2);
                json!({"kty": "EC", "crv": curve, "x": number(x), "y": number(y)})
            }
            Private::Ed25519(key) => json!({"kty": "OKP", "crv": "Ed25519", "x": number(key.public_key().as_ref())}),
            Private::Symmetric(secret) => json!({"kty": "oct", "k": number(secret)}),
        };

        jwk["kid"] = json!(self.id);
        jwk["use"] = json!("sig");
        jwk["alg"] = json!(self.algorithm);
        jwk
    }

    /// The JSON Web Key Set with the key.
    #[must_use]
    pub fn key_set(&self) -> Value {
        json!({ "keys": [self.jwk()] })
    }

    /// A token with these claims.
    #[must_use]
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_as(&json!({"alg": self.algorithm, "kid": self.id}), claims)
    }

    /// A token with this header and these claims. RSA and symmetric keys use the algorithm in the header.
    ///
    /// # Panics
    /// The system has no random numbers.
    #[must_use]
    pub fn sign_as(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| URL_SAFE_NO_PAD.encode(value.to_string());
        let message = format!("{}.{}", part(header), part(claims));
        let signed = self.signature(header["alg"].as_str().unwrap_or_default(), message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signed))
    }

    fn signature(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        match &self.key {
            Private::Rsa(key) => {
                let encoding: &'static dyn RsaEncoding = match algorithm {
                    "RS384" => &signature::RSA_PKCS1_SHA384,
                    "RS512" => &signature::RSA_PKCS1_SHA512,
                    "PS256" => &signature::RSA_PSS_SHA256,
                    "PS384" => &signature::RSA_PSS_SHA384,
                    "PS512" => &signature::RSA_PSS_SHA512,
                    _ => &signature::RSA_PKCS1_SHA256,
                };
                let mut signed = vec![0; key.public_modulus_len()];
                key.sign(encoding, &SystemRandom::new(), message, &mut signed).unwrap();
                signed
            }
            Private::Ecdsa(key, _) => key.sign(&SystemRandom::new(), message).unwrap().as_ref().to_vec(),
            Private::Ed25519(key) => key.sign(message).as_ref().to_vec(),
            Private::Symmetric(secret) => {
                let algorithm = match algorithm {
                    "HS384" => hmac::HMAC_SHA384,
                    "HS512" => hmac::HMAC_SHA512,
                    _ => hmac::HMAC_SHA256,
                };
                hmac::sign(&hmac::Key::new(algorithm, secret), message).as_ref().to_vec()
            }
        }
    }
}
