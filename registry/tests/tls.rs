//! Other machines recognise the registry by what they were given: a join token, or the certificate of its CA.

use std::{fs, path::Path};

use crate::support::{DEADLINE, TestRegistry};
use axolotl_common::tokens::ca_hash_in;
use axolotl_service::http_client::{ServerTlsFault, TlsTrust, trusting};

const TLS: [&str; 4] = ["--tls-port", "0", "--tls-bind-addr", "127.0.0.1"];

/// Asks the registry whether it lives, with trust in what a file names.
async fn ask(registry: &TestRegistry, file: &Path) -> Result<String, ServerTlsFault> {
    let trust = TlsTrust::from_file(file, ca_hash_in).unwrap();
    let client = trusting(trust)
        .no_proxy()
        .timeout(DEADLINE)
        .build()
        .unwrap();
    let url = format!("https://{}/livez", registry.tls_address.unwrap());
    match client.get(url).send().await {
        Ok(answer) => Ok(answer.text().await.unwrap()),
        Err(error) => {
            Err(ServerTlsFault::from_error_chain(&error).unwrap_or_else(|| panic!("{error:?}")))
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_verify_the_registry_by_its_join_token_or_ca_file_also_after_a_restart() {
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [own, other] = homes.each_ref().map(|home| home.path());
    TestRegistry::start(other, &[]).await.stop().await;
    let strange = other.join("data/join_token");

    let registry = TestRegistry::start(own, &TLS).await;
    let (token, ca) = (own.join("data/join_token"), own.join("data/ca.pem"));
    let copies = [own.join("token"), own.join("ca.pem")];
    fs::copy(&token, &copies[0]).unwrap();
    fs::copy(&ca, &copies[1]).unwrap();
    for file in [&token, &ca] {
        assert!(ask(&registry, file).await.is_ok(), "{}", file.display());
    }
    assert_eq!(ask(&registry, &strange).await, Err(ServerTlsFault::OtherCa));
    registry.stop().await;

    // Its certificate is another one now, and what was copied still fits.
    let registry = TestRegistry::start(own, &TLS).await;
    for file in &copies {
        assert!(ask(&registry, file).await.is_ok(), "{}", file.display());
    }
    registry.stop().await;
}
