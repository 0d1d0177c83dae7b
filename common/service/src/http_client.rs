//! The HTTP client of all programs, and which servers it believes.
//!
//! Every client is made here: `reqwest` by itself would look for cryptography and CA certificates that an image of one program
//! does not have. The certificates of the system are read when the first server shows one of its own.

#[cfg(test)]
mod tests;

use std::{
    error::Error,
    fmt, io,
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{Arc, OnceLock},
};

use parking_lot::Mutex;
use reqwest::{ClientBuilder, Response, Url};
use rustls::{
    AlertDescription, CertificateError, ClientConfig, DigitallySignedStruct, InvalidMessage,
    PeerIncompatible, RootCertStore, SignatureScheme,
    client::{
        ResolvesClientCert, Resumption, WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    sign::CertifiedKey,
};
use sha2::{Digest, Sha256};

use crate::{
    dns,
    pem::Bundle,
    tls::{CertificateFault, fields, provider, read_pair},
    user_file,
};

/// Name in the certificate of every registry, whatever its address is. No public CA issues it: `internal` is nobody's
/// domain.
pub const REGISTRY_NAME: &str = "registry.axolotl.internal";

/// Returns the SHA-256 of a CA's public key, as `SubjectPublicKeyInfo` (RFC 5280, section 4.1), if it is known.
type Pin = dyn Fn() -> Option<[u8; 32]> + Send + Sync;

/// Subjects of the certificates that the playbooks issue. Those of one machine share their CA and host names, so nothing else
/// tells them apart.
const GATEWAY: &str = "Axolotl gateway";
const NODE: &str = "Axolotl node";
const REGISTRY: &str = "Axolotl registry";
const ETCD: &str = "Axolotl etcd";

/// Which servers a client believes.
#[derive(Clone, Default)]
pub enum Trust {
    /// As [`Self::Authorities`], with the CAs of the system or of `SSL_CERT_FILE`; where there are none, Mozilla's.
    #[default]
    System,
    /// Those with a certificate for their name, or for [`REGISTRY_NAME`], from one of these CAs.
    Authorities(Arc<RootCertStore>),
    /// The registry whose CA has this hash. It is asked for at each handshake; without one, those of [`Self::System`].
    Registry(Arc<Pin>),
    /// Those that the function names at each handshake.
    Reloaded(Arc<dyn Fn() -> Trust + Send + Sync>),
    /// Those that either of two accepts.
    Either(Arc<[Trust; 2]>),
    /// Those that the inner one accepts, unless their certificate has one of these subjects.
    Except(&'static [&'static str], Arc<Trust>),
    /// All. For questions to a server at an address of this machine, which its certificate does not name.
    Everybody,
}

impl fmt::Debug for Trust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::System => "System",
            Self::Authorities(_) => "Authorities(…)",
            Self::Registry(_) => "Registry(…)",
            Self::Reloaded(_) => "Reloaded(…)",
            Self::Either(_) => "Either(…)",
            Self::Except(..) => "Except(…)",
            Self::Everybody => "Everybody",
        })
    }
}

/// Returns the usable certificates of a CA file, and logs the others.
fn usable(bundle: Bundle, path: &Path) -> Vec<CertificateDer<'static>> {
    for skipped in &bundle.skipped {
        tracing::warn!("{}: a CA is not trusted: {skipped}", path.display());
    }
    bundle.certificates
}

/// The value of `SSL_CERT_FILE`, which holds for every client of the process.
static SYSTEM_BUNDLE: OnceLock<PathBuf> = OnceLock::new();

/// Names the file of `SSL_CERT_FILE`, so that [`Trust::System`] reads it as any other CA file. Call it before the first handshake.
pub fn set_system_bundle(path: PathBuf) {
    SYSTEM_BUNDLE.get_or_init(|| path);
}

fn in_system_bundle() -> Vec<CertificateDer<'static>> {
    let path = SYSTEM_BUNDLE.get();
    path.map_or_else(Vec::new, |path| usable(Bundle::read_again(path), path))
}

fn system() -> Arc<RootCertStore> {
    static SYSTEM: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    Arc::clone(SYSTEM.get_or_init(read_system))
}

fn read_system() -> Arc<RootCertStore> {
    let mut roots = RootCertStore::empty();
    let mut found = rustls_native_certs::load_native_certs();
    // That library skips the certificates of a joined file that do not begin a line.
    for certificate in in_system_bundle() {
        if !found.certs.contains(&certificate) {
            found.certs.push(certificate);
        }
    }
    // An image without an operating system has none. An error means that SSL_CERT_FILE is wrong, which must not widen trust.
    let certificates = match found.certs.is_empty() && found.errors.is_empty() {
        true => webpki_root_certs::TLS_SERVER_ROOT_CERTS.to_vec(),
        false => found.certs,
    };
    let (known, unusable) = roots.add_parsable_certificates(certificates);
    tracing::debug!(known, unusable, errors = ?found.errors, "the system's CAs");
    Arc::new(roots)
}

impl Trust {
    /// Returns trust in the CAs that `SSL_CERT_FILE` has now. [`Self::System`] keeps those that it read first. Returns `None` if
    /// the variable names no regular file.
    pub fn system_bundle_now() -> Option<Self> {
        let is_file = SYSTEM_BUNDLE.get()?.is_file();
        is_file.then(|| Self::Authorities(read_system()))
    }

    /// Returns trust in the system's CAs, and in any that this one has certificates of.
    #[must_use]
    pub fn with_system(self) -> Self {
        let Self::Authorities(own) = self else {
            return Self::System;
        };
        let mut roots = RootCertStore::clone(&system());
        roots.extend(own.roots.iter().cloned());
        Self::Authorities(Arc::new(roots))
    }

    /// Narrows the trust to a registry. Otherwise a gateway that took a stopped replica's port would be sent the admin token.
    #[must_use]
    pub fn for_registry(self) -> Self {
        Self::Except(&[GATEWAY, NODE, ETCD], Arc::new(self))
    }

    /// Narrows the trust to etcd. Otherwise a gateway that took a stopped member's port could serve a forged store.
    #[must_use]
    pub fn for_etcd(self) -> Self {
        Self::Except(&[GATEWAY, NODE, REGISTRY], Arc::new(self))
    }

    /// Returns trust in what a file names: CA certificates (PEM), or, where there are none, the CA whose hash `hash_in` finds in
    /// the text.
    ///
    /// # Errors
    /// When the file cannot be read or names no CA.
    pub fn from_file(
        path: &Path,
        hash_in: impl Fn(&str) -> Option<[u8; 32]>,
    ) -> Result<Self, CertificateFault> {
        let text = user_file::read(path).map_err(|source| CertificateFault::Io {
            path: path.to_owned(),
            source,
        })?;
        let bundle = Bundle::parse(&text);
        let first_skipped = bundle.skipped.first().copied();

        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(usable(bundle, path));
        if !roots.is_empty() {
            return Ok(Self::Authorities(Arc::new(roots)));
        }

        let hash = hash_in(&text).ok_or_else(|| {
            let path = path.to_owned();
            match first_skipped {
                Some(certificate) => CertificateFault::Damaged { path, certificate },
                None => CertificateFault::NoCertificate { path },
            }
        })?;
        Ok(Self::Registry(Arc::new(move || Some(hash))))
    }

    /// As [`Self::from_file`], but each handshake reads the file again, unless it is a pipe.
    ///
    /// # Errors
    /// When the file cannot be read or names no CA now.
    pub fn following(
        path: PathBuf,
        hash_in: fn(&str) -> Option<[u8; 32]>,
    ) -> Result<Self, CertificateFault> {
        let first = Self::from_file(&path, hash_in)?;
        Ok(first.reloaded_by(move || {
            let read = path.is_file().then(|| Self::from_file(&path, hash_in))?;
            read.inspect_err(|fault| tracing::warn!("the previous CAs stay in use: {fault}"))
                .ok()
        }))
    }

    /// Returns trust that `read` replaces at each handshake. While that returns `None`, the last value stays.
    #[must_use]
    pub fn reloaded_by(self, read: impl Fn() -> Option<Self> + Send + Sync + 'static) -> Self {
        let last = Mutex::new(self);
        Self::Reloaded(Arc::new(move || {
            let mut last = last.lock();
            if let Some(current) = read() {
                *last = current;
            }
            last.clone()
        }))
    }
}

/// Returns the hash of a CA's public key.
fn hash_of(roots: &RootCertStore) -> Option<[u8; 32]> {
    let anchor = roots.roots.first()?;
    let key: &[u8] = anchor.subject_public_key_info.as_ref();
    // The anchor has the content of the sequence without its head. Keys of registries are short enough for a length of one
    // byte.
    let length = u8::try_from(key.len())
        .ok()
        .filter(|length| *length < 128)?;
    let hasher = Sha256::new().chain_update([0x30, length]);
    Some(hasher.chain_update(key).finalize().into())
}

/// Returns the CA with this hash, if the server sent it.
fn pinned(hash: [u8; 32], sent: &[CertificateDer<'_>]) -> Option<RootCertStore> {
    sent.iter().find_map(|certificate| {
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone().into_owned()).ok()?;
        (hash_of(&roots)? == hash).then_some(roots)
    })
}

/// What a server shows.
struct Shown<'a> {
    certificate: &'a CertificateDer<'a>,
    others: &'a [CertificateDer<'a>],
    now: UnixTime,
}

impl Shown<'_> {
    fn verify(
        &self,
        roots: Arc<RootCertStore>,
        name: &ServerName<'_>,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        // There are no CAs at all.
        let verifier = verifier.map_err(|_| CertificateError::UnknownIssuer)?;
        verifier.verify_server_cert(self.certificate, self.others, name, &[], self.now)
    }

    fn verify_registry(
        &self,
        roots: Arc<RootCertStore>,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let name = ServerName::try_from(REGISTRY_NAME).expect("it is a DNS name");
        self.verify(roots, &name)
    }

    /// Accepts the name by which the server was called, or that of a registry.
    fn verify_either(
        &self,
        roots: Arc<RootCertStore>,
        name: &ServerName<'_>,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let by_name = self.verify(Arc::clone(&roots), name);
        by_name.or_else(|error| self.verify_registry(roots).map_err(|_| error))
    }
}

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let shown = Shown {
            certificate: end_entity,
            others: intermediates,
            now,
        };
        let ask = |trust: &Self| {
            trust.verify_server_cert(end_entity, intermediates, server_name, &[], now)
        };
        match self {
            Self::System => shown.verify_either(system(), server_name),
            Self::Authorities(roots) => shown.verify_either(Arc::clone(roots), server_name),
            Self::Registry(pin) => match pin() {
                Some(hash) => match pinned(hash, intermediates) {
                    Some(roots) => shown.verify_registry(Arc::new(roots)),
                    None => Err(CertificateError::UnknownIssuer.into()),
                },
                None => shown.verify_either(system(), server_name),
            },
            Self::Reloaded(current) => ask(&current()),
            Self::Either(both) => ask(&both[0]).or_else(|error| ask(&both[1]).map_err(|_| error)),
            Self::Except(subjects, inner) => {
                let (verified, subject) = (ask(inner)?, fields::plain_subject(end_entity));
                match subjects.iter().any(|one| subject == Some(one.as_bytes())) {
                    true => Err(CertificateError::ApplicationVerificationFailure.into()),
                    false => Ok(verified),
                }
            }
            Self::Everybody => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls12_signature(message, certificate, signature, &algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signature, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider()
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// Returns the builder of a client that believes the servers that the system knows.
pub fn builder() -> ClientBuilder {
    trusting(Trust::System)
}

/// Returns the builder of a client that believes these servers.
pub fn trusting(trust: Trust) -> ClientBuilder {
    identified(trust, None)
}

/// As [`trusting`], for servers that may ask for a client certificate.
#[allow(clippy::disallowed_methods, reason = "this is the place")]
pub fn identified(trust: Trust, identity: Option<ClientIdentity>) -> ClientBuilder {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .expect("ring has cipher suites for both versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(trust));
    let mut config = match identity {
        Some(identity) => config.with_client_cert_resolver(Arc::new(identity)),
        None => config.with_no_client_auth(),
    };
    // A resumed session checks no certificate, and so would outlive a replaced CA or identity.
    config.resumption = Resumption::disabled();
    reqwest::Client::builder()
        .tls_backend_preconfigured(config)
        .dns_resolver(dns::Resolver)
}

/// A client certificate and its key in PEM files. Each handshake reads them, so a renewal needs no restart.
#[derive(Clone, Debug)]
pub struct ClientIdentity {
    certificate: PathBuf,
    key: PathBuf,
}

impl ClientIdentity {
    /// Checks the files.
    ///
    /// # Errors
    /// When they cannot be read, or do not belong together.
    pub fn from_files(certificate: PathBuf, key: PathBuf) -> Result<Self, CertificateFault> {
        read_pair(&certificate, &key)?;
        Ok(Self { certificate, key })
    }
}

impl ResolvesClientCert for ClientIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        read_pair(&self.certificate, &self.key)
            .inspect_err(|error| tracing::warn!(%error, "cannot read the client certificate"))
            .ok()
            .map(Arc::new)
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Reads the body of a response; `None` as soon as it exceeds `max_bytes`.
///
/// # Errors
/// When the connection fails or times out.
pub async fn read_body(response: Response, max_bytes: usize) -> reqwest::Result<Option<Vec<u8>>> {
    read_body_counting(response, max_bytes, |_| {}).await
}

/// As [`read_body`], and passes the length of each piece to `count` when it arrives.
///
/// # Errors
/// As [`read_body`].
pub async fn read_body_counting(
    mut response: Response,
    max_bytes: usize,
    count: impl Fn(usize),
) -> reqwest::Result<Option<Vec<u8>>> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await? {
        count(chunk.len());
        if body.len() + chunk.len() > max_bytes {
            return Ok(None);
        }
        body.extend_from_slice(&chunk);
    }
    Ok(Some(body))
}

/// Returns the cause of a failed call where the error itself hides it: a certificate, or a silent name server.
pub fn diagnose(error: &reqwest::Error) -> Option<String> {
    if let Some(fault) = ServerFault::behind(error) {
        return Some(fault.to_string());
    }
    let url = error.url().filter(|_| error.is_timeout())?;
    dns::unanswered(url.as_str()).map(|lookup| lookup.to_string())
}

/// Returns the innermost cause of a failed call, such as "Connection refused", or the advice for a [`ServerFault`].
pub fn root_cause(error: &reqwest::Error) -> String {
    if let Some(cause) = diagnose(error) {
        return cause;
    }
    let mut cause: &dyn Error = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

/// Why a client does not believe a server, or does not understand it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ServerFault {
    /// Its certificate comes from another CA.
    #[error(
        "its certificate comes from a CA that is not trusted here; is it the right server? If so, specify \
         its CA, or copy its join token again"
    )]
    OtherCa,
    /// Its certificate is for other names.
    #[error("its certificate is for another name; call it by a name that the certificate has")]
    OtherName,
    /// Its certificate was issued to another service.
    #[error(
        "its certificate belongs to another service of the site; check the port, and what listens on it there"
    )]
    OtherService,
    /// Its certificate has expired.
    #[error("its certificate has expired; renew it there, or correct the clock of this machine")]
    Expired,
    /// Its certificate is not valid yet.
    #[error(
        "its certificate is not valid yet; correct the clock of this machine, or of the server's"
    )]
    NotYetValid,
    /// It speaks plain HTTP.
    #[error("it does not speak TLS on this port; specify its TLS port, or use http://")]
    Plain,
    /// It speaks only versions of TLS that are broken.
    #[error("it speaks no TLS later than 1.1; update it")]
    OldVersion,
    /// It requires a client certificate, or another one.
    #[error("it requires a client certificate from a CA that it trusts")]
    RefusesClient,
}

impl ServerFault {
    /// Returns the fault behind a failed call, if it is one of these.
    pub fn behind(error: &(dyn Error + 'static)) -> Option<Self> {
        let mut cause = Some(error);
        while let Some(error) = cause {
            if let Some(error) = error.downcast_ref::<rustls::Error>() {
                return Self::of(error);
            }
            // An I/O error skips what it wraps when it is asked for its source.
            let wrapped = error.downcast_ref::<io::Error>();
            cause = match wrapped.and_then(io::Error::get_ref) {
                Some(wrapped) => Some(wrapped),
                None => error.source(),
            };
        }
        None
    }

    fn of(error: &rustls::Error) -> Option<Self> {
        Some(match error {
            rustls::Error::InvalidCertificate(why) => match why {
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                    Self::Expired
                }
                CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
                    Self::NotYetValid
                }
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => Self::OtherName,
                CertificateError::UnknownIssuer | CertificateError::BadSignature => Self::OtherCa,
                CertificateError::ApplicationVerificationFailure => Self::OtherService,
                _ => return None,
            },
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => Self::Plain,
            rustls::Error::PeerIncompatible(
                PeerIncompatible::ServerDoesNotSupportTls12Or13
                | PeerIncompatible::ServerTlsVersionIsDisabledByOurConfig,
            )
            | rustls::Error::AlertReceived(AlertDescription::ProtocolVersion) => Self::OldVersion,
            rustls::Error::AlertReceived(
                AlertDescription::BadCertificate
                | AlertDescription::CertificateRequired
                | AlertDescription::UnknownCA,
            ) => Self::RefusesClient,
            _ => return None,
        })
    }
}

/// Whether a URL names this machine by a loopback address.
pub fn is_loopback(url: &str) -> bool {
    let is_it = |host: &str| {
        host == "localhost"
            || host
                .trim_matches(['[', ']'])
                .parse::<IpAddr>()
                .is_ok_and(|ip| ip.is_loopback())
    };
    Url::parse(url).is_ok_and(|url| url.host_str().is_some_and(is_it))
}
