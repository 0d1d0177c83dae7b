//! Bundles as people join them.

use super::*;
use crate::tls::tests::Authority;

/// Returns the certificates of a text in which none is skipped.
fn read(text: &str) -> Vec<CertificateDer<'static>> {
    let bundle = CertificateBundle::parse(text);
    assert_eq!(bundle.skipped_certificates, [], "{text}");
    bundle.certificates
}

#[test]
fn two_concatenated_certificates_are_read_despite_stray_text_and_white_space() {
    let authorities = [Authority::new(), Authority::new()];
    let [first, second] = authorities.each_ref().map(|one| one.certificate.pem());
    let expected = authorities.map(|one| one.certificate.der().clone());
    let clean = format!("{first}{second}");

    for text in [
        clean.clone(),
        format!("{}{second}", first.trim_end()),
        format!("{first}\u{feff}{second}"),
        format!("{}\u{feff}{}", first.trim_end(), second.trim_end()),
        format!("# Acme\n{first}\nsubject=CN = Birch\n{second}Regards"),
        clean.replace('\n', "\r\n"),
    ] {
        assert_eq!(read(&text), expected, "{text}");
    }
}

#[test]
fn a_certificate_that_is_commented_out_is_not_trusted() {
    let retired = Authority::new().certificate.pem();
    let current = Authority::new().certificate;

    for comment in [retired.clone(), retired.trim_end().replace('\n', "\n# ")] {
        let text = format!("# {comment}\n{}", current.pem());
        assert_eq!(read(&text), [current.der().clone()], "{text}");
    }
}

#[test]
fn a_flawed_certificate_is_skipped_with_its_line_and_its_neighbours_are_read() {
    let certificate = Authority::new().certificate;
    let whole = certificate.pem();
    let lines: Vec<&str> = whole.lines().collect();

    for (flawed, flaw) in [
        (lines[..3].join("\n"), PemFlaw::Undecodable),
        (lines.join("\n> "), PemFlaw::Undecodable),
        (lines.join("\n    "), PemFlaw::Undecodable),
        (lines.join(" "), PemFlaw::Undecodable),
        (
            [&lines[..2], &lines[3..]].concat().join("\n"),
            PemFlaw::WrongLength,
        ),
        (format!("REVOKED {whole}"), PemFlaw::TextBeforeBoundary),
        (
            whole.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"),
            PemFlaw::OtherLabel,
        ),
    ] {
        let bundle = CertificateBundle::parse(&format!("{whole}{flawed}\n{whole}"));

        let line = lines.len() + 1;
        assert_eq!(
            bundle.skipped_certificates,
            [SkippedCertificate { line, flaw }],
            "{flawed}"
        );
        assert_eq!(bundle.certificates, vec![certificate.der().clone(); 2]);
    }
}

#[test]
fn a_key_is_found_directly_behind_its_certificate() {
    let certificate = Authority::new().certificate;
    let key = certificate.key();
    let text = format!("{}{}", certificate.pem().trim_end(), key.serialize_pem());

    assert_eq!(
        private_key(&text).unwrap().secret_der(),
        key.serialize_der()
    );
    assert_eq!(read(&text), [certificate.der().clone()]);
}
