//! The registry's own certificate authority (CA), by which other machines recognise the registry
//! over TLS.
//!
//! Like the secrets of tokens, the CA's key derives from a signature of the authority key. Every
//! registry with the same authority key therefore has the same CA, even one rebuilt by `adopt` or
//! from a backup, and nodes recognise it with the tokens that they already have. A different
//! authority key yields a different CA.
//!
//! The registry's server certificate is issued at startup and never expires, because its key exists
//! only in the memory of the process.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
};

use axolotl_common::{
    KeyPair,
    crypto::domain,
    tokens::{CaHash, TokenDerivationKey},
};
use axolotl_service::{http_client::REGISTRY_NAME, tls};
use p256::{SecretKey, elliptic_curve::sec1::ToSec1Point};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
};
use rustls::{
    pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, pem::PemObject},
    sign::CertifiedKey,
};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::authority::{SecretError, replace};

/// The fixed start of a P-256 key in PKCS #8 (RFC 5958, RFC 5915). The secret scalar,
/// [`PKCS8_BEFORE_PUBLIC`] and the public point follow.
const PKCS8_BEFORE_SECRET: [u8; 36] = [
    0x30, 0x81, 0x87, 0x02, 0x01, 0x00, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02,
    0x01, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x04, 0x6d, 0x30, 0x6b, 0x02,
    0x01, 0x01, 0x04, 0x20,
];
const PKCS8_BEFORE_PUBLIC: [u8; 5] = [0xa1, 0x44, 0x03, 0x42, 0x00];

/// The certificate authority of a registry.
pub struct CertificateAuthority {
    issuer: CertifiedIssuer<'static, rcgen::KeyPair>,
}

/// Derives the CA's secret key from a signature of the authority key.
fn derive_secret_key(signature: &[u8; 64]) -> SecretKey {
    // About one hash in four billion is not a valid P-256 scalar, so retry with a counter.
    (0..=u8::MAX)
        .map(|attempt| {
            let hasher = Sha256::new().chain_update(signature);
            Zeroizing::new(<[u8; 32]>::from(hasher.chain_update([attempt]).finalize()))
        })
        .find_map(|scalar| SecretKey::from_slice(scalar.as_slice()).ok())
        .expect("one of 256 hashes is below the order")
}

impl CertificateAuthority {
    /// Derives the CA from the authority key's signature over [`domain::CA_KEY`].
    pub fn derive(signature: &[u8; 64]) -> Self {
        let secret = derive_secret_key(signature);
        let scalar = Zeroizing::new(<[u8; 32]>::from(secret.to_bytes()));
        let public = secret.public_key().to_sec1_point(false);
        let parts = [
            PKCS8_BEFORE_SECRET.as_slice(),
            scalar.as_slice(),
            &PKCS8_BEFORE_PUBLIC,
            public.as_bytes(),
        ];
        let document = PrivatePkcs8KeyDer::from(parts.concat());
        let key = rcgen::KeyPair::from_pkcs8_der_and_sign_algo(&document, &PKCS_ECDSA_P256_SHA256)
            .expect("the document is one of this algorithm");

        let mut params = CertificateParams::default();
        params.distinguished_name = common_name("Axolotl registry CA");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer =
            CertifiedIssuer::self_signed(params, key).expect("the parameters are constant");
        Self { issuer }
    }

    /// Returns the hash by which nodes recognise this authority.
    pub fn hash(&self) -> CaHash {
        Sha256::digest(self.issuer.key().subject_public_key_info()).into()
    }

    /// Returns the certificate of this authority in PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Writes the certificate to a file, unless the file already holds a certificate for this key.
    /// Every signature differs, so a rewritten file would look like a new CA.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn publish(&self, path: &Path) -> Result<(), SecretError> {
        let existing_pem = std::fs::read(path).unwrap_or_default();
        let public_key = self.issuer.key().subject_public_key_info();
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(&existing_pem).collect();

        match certificates.as_slice() {
            [Ok(only)]
                if only
                    .windows(public_key.len())
                    .any(|part| part == public_key) =>
            {
                Ok(())
            }
            _ => replace(path, 0o644, self.pem().as_bytes()),
        }
    }

    /// Issues a server certificate for these host names, and returns it with its key.
    ///
    /// # Errors
    /// When a name is not ASCII.
    pub fn issue(&self, names: &[String]) -> Result<CertifiedKey, rcgen::Error> {
        let loopback_addresses = [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ];
        let fixed_names = [REGISTRY_NAME, "localhost"].map(str::to_owned);
        let names: Vec<String> = fixed_names
            .into_iter()
            .chain(loopback_addresses.iter().map(ToString::to_string))
            .chain(names.to_vec())
            .collect();

        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = common_name("Axolotl registry");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;

        let key = rcgen::KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let issued = params.signed_by(&key, &self.issuer)?;

        let chain = vec![issued.der().clone(), self.issuer.der().clone()];
        let private = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
        let certified = CertifiedKey::from_der(chain, private, &tls::provider());
        Ok(certified.expect("the key belongs to the certificate"))
    }
}

fn common_name(text: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, text);
    name
}

/// The keys that a registry derives from signatures of its authority key.
pub struct AuthorityDerivedKeys {
    pub ca: CertificateAuthority,
    /// The key from which all tokens derive. The tokens carry the hash of the CA.
    pub token_key: TokenDerivationKey,
}

impl AuthorityDerivedKeys {
    /// Derives the keys from the signatures over [`domain::TOKEN_KEY`] and [`domain::CA_KEY`].
    pub fn new(token_key: &[u8; 64], ca_key: &[u8; 64]) -> Self {
        let ca = CertificateAuthority::derive(ca_key);
        Self {
            token_key: TokenDerivationKey::from_signature(token_key).with_ca(ca.hash()),
            ca,
        }
    }

    /// Derives the keys from the authority key.
    pub fn of(authority: &KeyPair) -> Self {
        let sign = |message| Zeroizing::new(authority.sign(message).0);
        Self::new(&sign(domain::TOKEN_KEY), &sign(domain::CA_KEY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ca_certificate_file_is_rewritten_only_if_the_key_changes_or_the_file_is_damaged() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("ca.pem");
        let published = |seed: u8| {
            let ca = AuthorityDerivedKeys::of(&KeyPair::from_seed(&[seed; 32])).ca;
            ca.publish(&path).unwrap();
            std::fs::read_to_string(&path).unwrap()
        };
        let first = published(1);
        assert_eq!(published(1), first);
        assert_ne!(published(2), first);
        std::fs::write(&path, &first[..first.len() - 40]).unwrap();
        assert!(published(1).contains("END CERTIFICATE"));
    }

    #[test]
    fn the_same_authority_key_always_derives_the_same_certificate_authority() {
        let of = |seed: u8| AuthorityDerivedKeys::of(&KeyPair::from_seed(&[seed; 32])).ca;
        assert_eq!(of(1).hash(), of(1).hash());
        assert_ne!(of(1).hash(), of(2).hash());
        assert!(of(1).pem().starts_with("-----BEGIN CERTIFICATE-----"));
        let issued = of(1).issue(&["registry.example".to_owned()]).unwrap();
        assert_eq!(issued.cert.len(), 2);
        assert!(of(1).issue(&["régistre".to_owned()]).is_err());
    }
}
