//! Bundles as people join and paste them.

use super::*;
use crate::tls::tests::Authority;

fn read(text: &str) -> Result<Vec<CertificateDer<'static>>, CertificateFault> {
    certificates(text, Path::new("ca.pem"))
}

#[test]
fn both_certificates_are_read_however_they_were_joined() {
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
        format!("{first}a join token{second}"),
        clean.replace('\n', "\r\n"),
        clean.replace('\n', "\n    "),
        clean.replace('\n', " "),
    ] {
        assert_eq!(read(&text).unwrap(), expected, "{text}");
    }
}

#[test]
fn a_certificate_that_is_commented_out_is_not_trusted() {
    let retired = Authority::new().certificate.pem();
    let current = Authority::new().certificate;

    for comment in [retired.clone(), retired.trim_end().replace('\n', "\n# ")] {
        let text = format!("# {comment}\n{}", current.pem());
        assert_eq!(read(&text).unwrap(), [current.der().clone()], "{text}");
    }
}

#[test]
fn a_damaged_certificate_among_whole_ones_is_refused_with_its_line() {
    let whole = Authority::new().certificate.pem();
    let lines: Vec<&str> = whole.lines().collect();

    for damaged in [
        lines[..3].join("\n"),
        [&lines[..2], &lines[3..]].concat().join("\n"),
        lines.join("\n> "),
    ] {
        let fault = read(&format!("{whole}{damaged}\n{whole}")).unwrap_err();
        assert!(
            matches!(fault, CertificateFault::Damaged { line, .. } if line == lines.len() + 1),
            "{damaged}: {fault}"
        );
    }
}

#[test]
fn files_in_two_encodings_are_refused_in_either_order() {
    let pem = Authority::new().certificate.pem();
    let utf16 = Vec::from_iter(pem.encode_utf16().flat_map(u16::to_le_bytes));

    for bytes in [
        [&[0xff, 0xfe], &utf16[..], pem.as_bytes()].concat(),
        [pem.as_bytes(), &utf16[..]].concat(),
    ] {
        let text = crate::user_file::read_from(&bytes[..], 1 << 20).unwrap();
        let fault = read(&text).unwrap_err();
        assert!(
            matches!(fault, CertificateFault::MixedEncodings { .. }),
            "{fault}"
        );
    }
}

#[test]
fn a_key_is_found_directly_behind_its_certificate() {
    let Authority {
        certificate, key, ..
    } = Authority::new();
    let text = format!("{}{}", certificate.pem().trim_end(), key.serialize_pem());

    assert_eq!(
        private_key(&text).unwrap().secret_der(),
        key.serialize_der()
    );
    assert_eq!(read(&text).unwrap(), [certificate.der().clone()]);
}
