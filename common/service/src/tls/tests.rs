//! Certificates that are renewed, and clients that do not fit, over real connections.

use axum::{Router, routing::get};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use rustls::{CertificateError, ClientConfig, RootCertStore, pki_types::ServerName};
use tempfile::TempDir;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};
use tokio_rustls::{TlsConnector, client};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::http_server::{ConnectionLimits, ConnectionTable, HttpServer, bind};

/// Upper bound of every wait in these tests.
const DEADLINE: Duration = Duration::from_secs(20);
/// Name of the servers.
const NAME: &str = "localhost";
/// The 31st of December 4000, seconds since 1970.
const END_OF_4000: u64 = 64_092_124_800;
const REQUEST: &str = "GET / HTTP/1.1\r\nhost: x\r\n\r\n";

/// A certificate authority.
pub(crate) struct Authority {
    pub(crate) certificate: CertifiedIssuer<'static, KeyPair>,
    /// The subject of the certificates that it issues.
    pub(crate) issues_to: &'static str,
}

impl Authority {
    pub(crate) fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let certificate = CertifiedIssuer::self_signed(params, key).unwrap();
        Self {
            certificate,
            issues_to: "a server",
        }
    }

    /// Writes a certificate for a name that is valid until the end of a year, with that of this authority, and its key.
    fn issue(&self, directory: &Path, name: &str, last_year: i32) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new([name.to_owned()]).unwrap();
        params.not_after = date_time_ymd(last_year, 12, 31);
        params
            .distinguished_name
            .push(DnType::CommonName, self.issues_to);
        let issued = params.signed_by(&key, &self.certificate).unwrap();
        std::fs::write(directory.join("key.pem"), key.serialize_pem()).unwrap();
        let chain = issued.pem() + &self.certificate.pem();
        std::fs::write(directory.join("cert.pem"), chain).unwrap();
    }

    /// Connects a client that trusts this authority.
    async fn connect(&self, address: SocketAddr) -> io::Result<client::TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(self.certificate.der().clone()).unwrap();
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        let name = ServerName::try_from(NAME).unwrap();
        let stream = TcpStream::connect(address).await?;
        let connecting = TlsConnector::from(Arc::new(config)).connect(name, stream);
        timeout(DEADLINE, connecting).await.expect("an end")
    }
}

/// A server with the certificate in its directory.
pub(crate) struct Running {
    directory: TempDir,
    tls: ServerTls,
    pub(crate) address: SocketAddr,
    task: JoinHandle<()>,
}

impl Running {
    pub(crate) fn start(authority: &Authority, name: &str, last_year: i32) -> Self {
        Self::start_with(authority, name, last_year, HttpServer::serve_tls)
    }

    fn start_with<F: Future<Output = ()> + Send + 'static>(
        authority: &Authority,
        name: &str,
        last_year: i32,
        serve: impl FnOnce(HttpServer, TcpListener, ServerTls, Router, CancellationToken) -> F,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        authority.issue(directory.path(), name, last_year);
        let tls = files(directory.path()).unwrap();
        let listener = bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = listener.local_addr().unwrap();
        let server = HttpServer {
            name: "a test",
            connections: ConnectionTable::new(ConnectionLimits::total(8)),
            request_head_timeout: DEADLINE,
            write_timeout: DEADLINE,
        };
        let routes = Router::new().route("/", get(async || "answer"));
        let serving = serve(
            server,
            listener,
            tls.clone(),
            routes,
            CancellationToken::new(),
        );
        let task = tokio::spawn(serving);
        Self {
            directory,
            tls,
            address,
            task,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn files(directory: &Path) -> Result<ServerTls, CertificateFault> {
    ServerTls::from_files(directory.join("cert.pem"), directory.join("key.pem"))
}

/// Sends a request, and reads until its answer is there.
async fn ask(stream: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> String {
    stream.write_all(REQUEST.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut seen = Vec::new();
    let answered = async {
        while !seen.ends_with(b"answer") {
            let read = stream.read_buf(&mut seen).await.unwrap();
            assert!(read > 0, "{}", String::from_utf8_lossy(&seen));
        }
    };
    timeout(DEADLINE, answered).await.expect("an answer");
    String::from_utf8(seen).unwrap()
}

fn shown(stream: &client::TlsStream<TcpStream>) -> CertificateDer<'static> {
    let (_, session) = stream.get_ref();
    session.peer_certificates().unwrap()[0].clone().into_owned()
}

#[tokio::test]
async fn a_certificate_is_renewed_while_a_connection_stays_open() {
    let authority = Authority::new();
    let running = Running::start(&authority, NAME, 4000);
    let mut old = authority.connect(running.address).await.unwrap();
    assert!(ask(&mut old).await.starts_with("HTTP/1.1 200"));
    assert!(!running.tls.reload().unwrap(), "nothing has changed");
    let end = || running.tls.expiry().expires_at_s.get();
    assert_eq!(end(), END_OF_4000);

    authority.issue(running.directory.path(), NAME, 4001);
    assert!(running.tls.reload().unwrap());
    assert_eq!(end(), END_OF_4000 + 365 * 86_400);
    let mut new = authority.connect(running.address).await.unwrap();
    assert_ne!(shown(&old), shown(&new));
    for stream in [&mut old, &mut new] {
        assert!(ask(stream).await.starts_with("HTTP/1.1 200"));
    }

    // What cannot be used changes nothing.
    let key = running.directory.path().join("key.pem");
    std::fs::write(&key, KeyPair::generate().unwrap().serialize_pem()).unwrap();
    let fault = running.tls.reload().unwrap_err();
    assert!(
        matches!(fault, CertificateFault::OtherKey { .. }),
        "{fault}"
    );
    std::fs::write(&key, "no key").unwrap();
    let fault = running.tls.reload().unwrap_err();
    assert!(matches!(fault, CertificateFault::NoKey { .. }), "{fault}");
    let again = authority.connect(running.address).await.unwrap();
    assert_eq!(shown(&again), shown(&new));
}

#[tokio::test]
async fn one_port_can_answer_both_tls_and_plain_http() {
    let authority = Authority::new();
    let running = Running::start_with(&authority, NAME, 4000, HttpServer::serve_tls_and_plain);

    let mut encrypted = authority.connect(running.address).await.unwrap();
    assert!(ask(&mut encrypted).await.starts_with("HTTP/1.1 200"));

    let mut plain = TcpStream::connect(running.address).await.unwrap();
    assert!(ask(&mut plain).await.starts_with("HTTP/1.1 200"));
}

#[test]
fn the_expiry_is_read_in_both_forms_of_time() {
    // Years before 2050 are written with two digits.
    for (year, end) in [(2049, 2_524_521_600), (2050, 2_556_057_600)] {
        let directory = tempfile::tempdir().unwrap();
        Authority::new().issue(directory.path(), NAME, year);
        let tls = files(directory.path()).unwrap();
        assert_eq!(tls.expiry().expires_at_s.get(), end, "{year}");
    }
}

#[test]
fn files_without_a_certificate_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let alone = ServerTls::from_settings(Some("cert.pem".into()), None);
    assert!(matches!(alone, Err(CertificateFault::Alone)), "{alone:?}");
    assert!(matches!(ServerTls::from_settings(None, None), Ok(None)));
    let fault = files(directory.path()).unwrap_err();
    assert!(matches!(fault, CertificateFault::Io { .. }), "{fault}");
    Authority::new().issue(directory.path(), NAME, 4000);
    std::fs::write(directory.path().join("cert.pem"), "").unwrap();
    let fault = files(directory.path()).unwrap_err();
    assert!(
        matches!(fault, CertificateFault::NoCertificate { .. }),
        "{fault}"
    );
}

#[tokio::test]
async fn a_client_rejects_an_untrusted_or_expired_certificate() {
    let authority = Authority::new();
    let certificate_error = |error: io::Error| {
        let cause = error
            .get_ref()
            .and_then(|cause| cause.downcast_ref::<rustls::Error>());
        match cause {
            Some(rustls::Error::InvalidCertificate(why)) => why.clone(),
            _ => panic!("{error}"),
        }
    };
    let running = Running::start(&authority, NAME, 4000);
    let error = Authority::new().connect(running.address).await.unwrap_err();
    let why = certificate_error(error);
    assert!(
        matches!(
            why,
            CertificateError::UnknownIssuer | CertificateError::BadSignature
        ),
        "{why:?}"
    );
    let running = Running::start(&authority, NAME, 2020);
    let why = certificate_error(authority.connect(running.address).await.unwrap_err());
    assert!(
        matches!(why, CertificateError::ExpiredContext { .. }),
        "{why:?}"
    );
}

#[tokio::test]
async fn a_plain_http_client_gets_status_400_and_a_tls_1_1_client_gets_a_fatal_alert() {
    let running = Running::start(&Authority::new(), NAME, 4000);
    let read_all = async |sent: &[u8]| {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        stream.write_all(sent).await.unwrap();
        let mut answer = Vec::new();
        let reading = stream.read_to_end(&mut answer);
        timeout(DEADLINE, reading).await.expect("an end").unwrap();
        answer
    };
    let answer = String::from_utf8(read_all(REQUEST.as_bytes()).await).unwrap();
    assert!(
        answer.starts_with("HTTP/1.1 400") && answer.contains("https://"),
        "{answer}"
    );

    // A hello of TLS 1.1 (RFC 4346): version, random, no session, one cipher suite, no compression.
    let mut hello = vec![3, 2];
    hello.extend([7; 32]);
    hello.extend([0, 0, 2, 0, 47, 1, 0]);
    let length = u8::try_from(hello.len()).unwrap();
    let mut record = vec![HANDSHAKE_RECORD_TYPE, 3, 1, 0, length + 4, 1, 0, 0, length];
    record.extend(hello);
    let alert = read_all(&record).await;
    // A fatal alert, handshake_failure (RFC 8446, section 6).
    assert_eq!((alert[0], &alert[5..]), (21, &[2, 40][..]), "{alert:?}");
}

#[test]
fn faults_of_a_handshake_say_what_to_do() {
    let of = |error: rustls::Error| {
        let error = explain(io::Error::new(io::ErrorKind::InvalidData, error));
        let fault = error
            .get_ref()
            .and_then(|cause| cause.downcast_ref::<HandshakeFault>());
        fault.copied()
    };
    let old = rustls::Error::PeerIncompatible(PeerIncompatible::Tls12NotOffered);
    assert_eq!(of(old), Some(HandshakeFault::OldVersion));
    let alert = AlertDescription::UnknownCA;
    let refused = of(rustls::Error::AlertReceived(alert));
    assert_eq!(refused, Some(HandshakeFault::Refused(alert)));
    assert_eq!(of(rustls::Error::DecryptError), None);
}
