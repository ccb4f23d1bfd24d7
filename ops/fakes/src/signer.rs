//! RS256 tokens.

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{KeyPair, RSA_PKCS1_SHA256, RsaKeyPair};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use serde_json::{Value, json};

/// A new RSA key.
pub struct Signer(RsaKeyPair);

impl Default for Signer {
    fn default() -> Self {
        Self(RsaKeyPair::generate(KeySize::Rsa2048).expect("a key is generated"))
    }
}

impl Signer {
    /// A JWT with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        let parts = [&json!({"alg": "RS256"}), claims].map(|part| BASE64.encode(part.to_string()));
        let (input, mut signature) = (parts.join("."), [0; 256]);
        let random = SystemRandom::new();
        self.0
            .sign(&RSA_PKCS1_SHA256, &random, input.as_bytes(), &mut signature)
            .expect("it signs");
        format!("{input}.{}", BASE64.encode(signature))
    }

    /// The public key as a JSON Web Key Set.
    pub fn jwks(&self) -> Value {
        let modulus =
            BASE64.encode(self.0.public_key().modulus().big_endian_without_leading_zero());
        json!({"keys": [{"kty": "RSA", "n": modulus, "e": "AQAB"}]})
    }

    /// The public key in PKCS #1 DER.
    pub fn public_key(&self) -> Vec<u8> {
        self.0.public_key().as_ref().to_vec()
    }

    /// The private key in PEM.
    pub fn private_pem(&self) -> String {
        let der = self.0.as_der().expect("a key is exported");
        pem::encode(&pem::Pem::new("PRIVATE KEY", der.as_ref()))
    }
}
