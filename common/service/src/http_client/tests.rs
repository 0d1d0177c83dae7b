//! Servers that are believed, and those that are not, over real connections.

use std::{net::SocketAddr, time::Duration};

use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt, net::TcpListener};

use super::*;
use crate::tls::tests::{Authority, Running};

/// Upper bound of every call in these tests.
const DEADLINE: Duration = Duration::from_secs(20);
/// A year that is far away, and one that is over.
const FAR: i32 = 4000;
const OVER: i32 = 2020;

/// Calls a server; returns its answer, or why it is not believed.
async fn call(trust: &TlsTrust, host: &str, address: SocketAddr) -> Result<String, ServerTlsFault> {
    let client = trusting(trust.clone()).no_proxy().timeout(DEADLINE).build();
    let url = format!("https://{host}:{}/", address.port());
    match client.unwrap().get(url).send().await {
        Ok(answer) => Ok(answer.text().await.unwrap()),
        Err(error) => {
            Err(ServerTlsFault::from_error_chain(&error).unwrap_or_else(|| panic!("{error:?}")))
        }
    }
}

/// Trust in an authority, from a file.
fn in_file(authority: &Authority) -> TlsTrust {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), authority.certificate.pem()).unwrap();
    TlsTrust::from_file(file.path(), |_| None).unwrap()
}

#[tokio::test]
async fn a_server_is_trusted_by_its_name_and_its_ca() {
    let authority = Authority::new();
    let trust = in_file(&authority);
    let server = Running::start(&authority, "127.0.0.1", FAR);
    let believed = call(&trust, "127.0.0.1", server.address).await;
    assert_eq!(believed.as_deref(), Ok("answer"));
    let strange = call(&in_file(&Authority::new()), "127.0.0.1", server.address).await;
    assert_eq!(strange, Err(ServerTlsFault::OtherCa));
    let unknown = call(&TlsTrust::System, "127.0.0.1", server.address).await;
    assert_eq!(unknown, Err(ServerTlsFault::OtherCa));

    let other = Running::start(&authority, "elsewhere", FAR);
    let named = call(&trust, "127.0.0.1", other.address).await;
    assert_eq!(named, Err(ServerTlsFault::OtherName));
    let old = Running::start(&authority, "127.0.0.1", OVER);
    let expired = call(&trust, "127.0.0.1", old.address).await;
    assert_eq!(expired, Err(ServerTlsFault::Expired));
}

#[tokio::test]
async fn a_registry_is_trusted_by_the_hash_of_its_ca_whatever_its_address() {
    let authority = Authority::new();
    let hash = |authority: &Authority| -> [u8; 32] {
        Sha256::digest(rcgen::PublicKeyData::subject_public_key_info(
            authority.certificate.key(),
        ))
        .into()
    };
    let server = Running::start(&authority, REGISTRY_NAME, FAR);
    let expected = Arc::new(Mutex::new(Some(hash(&Authority::new()))));
    let read = Arc::clone(&expected);
    let trust = TlsTrust::Registry(Arc::new(move || *read.lock()));
    let strange = call(&trust, "127.0.0.1", server.address).await;
    assert_eq!(strange, Err(ServerTlsFault::OtherCa));
    *expected.lock() = Some(hash(&authority));
    let believed = call(&trust, "127.0.0.1", server.address).await;
    assert_eq!(believed.as_deref(), Ok("answer"));
    let believed = call(&in_file(&authority), "127.0.0.1", server.address).await;
    assert_eq!(believed.as_deref(), Ok("answer"));

    // The hash does not help a server of another name, nor one whose certificate has expired.
    let other = Running::start(&authority, "127.0.0.1", FAR);
    let named = call(&trust, "127.0.0.1", other.address).await;
    assert_eq!(named, Err(ServerTlsFault::OtherName));
    let old = Running::start(&authority, REGISTRY_NAME, OVER);
    let expired = call(&trust, "127.0.0.1", old.address).await;
    assert_eq!(expired, Err(ServerTlsFault::Expired));
}

#[tokio::test]
async fn a_certificate_issued_to_another_service_is_not_accepted_for_the_registry_or_etcd() {
    let mut authority = Authority::new();
    let trusts = [
        in_file(&authority).for_registry(),
        in_file(&authority).for_etcd(),
    ];
    for (subject, passes) in [
        ("Axolotl gateway", [false, false]),
        ("Axolotl node", [false, false]),
        ("Axolotl registry", [true, false]),
        ("Axolotl etcd", [false, true]),
        ("an operator's own", [true, true]),
    ] {
        authority.issues_to = subject;
        let server = Running::start(&authority, "127.0.0.1", FAR);
        for (trust, passes) in trusts.iter().zip(passes) {
            let fault = call(trust, "127.0.0.1", server.address).await.err();
            let expected = (!passes).then_some(ServerTlsFault::OtherService);
            assert_eq!(fault, expected, "{subject}");
        }
    }
    let stranger = Running::start(&Authority::new(), "127.0.0.1", FAR);
    let refused = call(&trusts[0], "127.0.0.1", stranger.address).await;
    assert_eq!(refused, Err(ServerTlsFault::OtherCa));
}

#[tokio::test]
async fn a_client_with_two_trusted_cas_accepts_either_and_rejects_a_third() {
    let authorities = [(); 3].map(|()| Authority::new());
    let trust = TlsTrust::Either(Arc::new([0, 1].map(|one| in_file(&authorities[one]))));
    for (authority, fault) in authorities
        .iter()
        .zip([None, None, Some(ServerTlsFault::OtherCa)])
    {
        let server = Running::start(authority, REGISTRY_NAME, FAR);
        assert_eq!(call(&trust, "127.0.0.1", server.address).await.err(), fault);
    }
}

#[tokio::test]
async fn a_server_without_tls_is_recognised() {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream
            .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        stream
    });
    let plain = call(&TlsTrust::System, "127.0.0.1", address).await;
    assert_eq!(plain, Err(ServerTlsFault::Plain));
    drop(server.await.unwrap());
}

#[test]
fn a_trust_file_without_certificates_is_refused_unless_it_gives_a_ca_hash_to_pin() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "a token").unwrap();
    let hash = |text: &str| (text == "a token").then_some([7; 32]);
    let trust = TlsTrust::from_file(file.path(), hash).unwrap();
    assert!(matches!(&trust, TlsTrust::Registry(pin) if pin() == Some([7; 32])));
    let fault = TlsTrust::from_file(file.path(), |_| None).unwrap_err();
    assert!(
        matches!(fault, CertificateFault::NoCertificate { .. }),
        "{fault}"
    );
}

#[tokio::test]
async fn a_client_reloads_its_ca_file_and_keeps_the_last_valid_cas_if_the_file_is_damaged() {
    let cas = [Authority::new(), Authority::new()];
    let servers = cas
        .each_ref()
        .map(|ca| Running::start(ca, "127.0.0.1", FAR));
    let [old, new] = cas.each_ref().map(|ca| ca.certificate.pem());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), &old).unwrap();
    let trust = TlsTrust::from_file_reloading(file.path().to_owned(), |_| None).unwrap();
    // A client for each server, which could resume its sessions.
    let clients = [(); 2].map(|()| {
        let builder = trusting(trust.clone()).no_proxy().timeout(DEADLINE);
        builder.pool_max_idle_per_host(0).build().unwrap()
    });
    for (content, trusted) in [
        (old.clone(), [true, false]),
        (format!("{old}{new}"), [true, true]),
        (new, [false, true]),
        ("damaged".to_owned(), [false, true]),
    ] {
        std::fs::write(file.path(), &content).unwrap();
        for ((client, server), trusted) in clients.iter().zip(&servers).zip(trusted) {
            let url = format!("https://127.0.0.1:{}/", server.address.port());
            let answer = client.get(url).send().await;
            assert_eq!(answer.is_ok(), trusted, "{content}: {answer:?}");
        }
    }
}

#[test]
fn a_client_certificate_and_key_in_one_file_are_reloaded_when_the_file_changes() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let [old, new] = [Authority::new(), Authority::new()];
    let pems = |ca: &Authority| [ca.certificate.key().serialize_pem(), ca.certificate.pem()];
    std::fs::write(file.path(), pems(&old).concat()).unwrap();
    let identity = ClientIdentity::from_files(file.path().into(), file.path().into()).unwrap();
    let shown = || identity.resolve(&[], &[]).unwrap().cert[0].clone();
    assert_eq!(&shown(), old.certificate.der());
    let [key, certificate] = pems(&new);
    std::fs::write(file.path(), [certificate, key].concat()).unwrap();
    assert_eq!(&shown(), new.certificate.der());
}
