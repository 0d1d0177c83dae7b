//! The shared reader of PEM files (RFC 7468). It tolerates files that were concatenated or pasted.
//!
//! The parser of rustls expects each boundary (the `BEGIN` or `END` marker) at the start of a line,
//! and silently skips any other. But `cat` puts a boundary elsewhere if a file lacks its final
//! newline or has a byte order mark, and YAML indents it. So each section is cut out first, and
//! parsed alone. Text between sections is ignored, and so is a section that is commented out with
//! `#`.
//!
//! A certificate that cannot be used is reported, and does not affect the others, because a bundle
//! often has a certificate that nobody needs.

use std::path::Path;

use der::{AnyRef, Decode};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use zeroize::Zeroizing;

use crate::user_file;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const CERTIFICATE: &str = "CERTIFICATE";
/// What the dashes of a boundary decode to if a UTF-8 file was concatenated with a UTF-16 file, in
/// either order.
const DASHES_IN_OTHER_ENCODING: [&str; 2] = ["\u{2d2d}\u{2d2d}", "-\0-\0-\0"];

/// Why a certificate in a file cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PemFlaw {
    /// The certificate lacks its `END` boundary, or is not valid Base64.
    #[error("is cut short or damaged; copy it again, or remove it")]
    Undecodable,
    /// The certificate's length contradicts its DER header, as when a line was lost.
    #[error("is incomplete; copy it again, or remove it")]
    WrongLength,
    /// Text precedes the `BEGIN` boundary on its line. Other programs ignore such a certificate, so
    /// trusting it could undo a revocation.
    #[error("has text before its BEGIN; start a new line there, or remove it")]
    TextBeforeBoundary,
    /// The certificate has a label such as `TRUSTED CERTIFICATE`.
    #[error("is not labelled BEGIN CERTIFICATE; convert it with `openssl x509`")]
    OtherLabel,
    /// The certificate is in UTF-16 and the file in UTF-8, or the reverse.
    #[error("has another encoding than the file; save each part as UTF-8, and join them again")]
    OtherEncoding,
}

/// A certificate in a file that cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the certificate in line {line} {flaw}")]
pub struct SkippedCertificate {
    /// The line on which the certificate starts, counted from 1.
    pub line: usize,
    /// The cause.
    pub flaw: PemFlaw,
}

/// The certificates of a file, in their order.
#[derive(Debug, Default)]
pub(crate) struct CertificateBundle {
    pub(crate) certificates: Vec<CertificateDer<'static>>,
    pub(crate) skipped_certificates: Vec<SkippedCertificate>,
}

impl CertificateBundle {
    pub(crate) fn parse(text: &str) -> Self {
        let skipped_at = |offset: usize, flaw| SkippedCertificate {
            line: text[..offset].split('\n').count(),
            flaw,
        };

        let mut bundle = Self::default();
        for section in sections(text).filter(|section| section.label.ends_with(CERTIFICATE)) {
            match section.certificate() {
                Ok(certificate) => bundle.certificates.push(certificate),
                Err(flaw) => bundle
                    .skipped_certificates
                    .push(skipped_at(section.begin_byte_offset, flaw)),
            }
        }

        let other_encoding_offset = DASHES_IN_OTHER_ENCODING
            .iter()
            .find_map(|dashes| text.find(dashes));
        if let Some(offset) = other_encoding_offset {
            let skipped = skipped_at(offset, PemFlaw::OtherEncoding);
            bundle.skipped_certificates.push(skipped);
        }
        bundle
    }

    /// Reads a file that other code reads too. An unreadable file gives an empty bundle, because
    /// the other reader reports the error.
    pub(crate) fn read_or_empty(path: &Path) -> Self {
        // A pipe can be read only once.
        let text = path.is_file().then(|| user_file::read(path).ok());
        Self::parse(&text.flatten().unwrap_or_default())
    }
}

/// Returns the certificates in a file that are skipped because they cannot be used.
pub fn skipped_certificates(path: &Path) -> Vec<SkippedCertificate> {
    CertificateBundle::read_or_empty(path).skipped_certificates
}

/// Returns the first private key in a text.
pub(crate) fn private_key(text: &str) -> Option<PrivateKeyDer<'static>> {
    sections(text)
        .filter(|section| !section.has_text_before_boundary)
        .find_map(|section| section.parse())
}

/// The text between two boundaries.
struct PemSection<'a> {
    /// The position of the `BEGIN` boundary in the file, in bytes.
    begin_byte_offset: usize,
    /// Whether visible text, other than the end of another section, precedes the `BEGIN` boundary
    /// on its line.
    has_text_before_boundary: bool,
    label: &'a str,
    /// `None` if the `END` boundary is missing.
    base64: Option<&'a str>,
}

impl PemSection<'_> {
    fn certificate(&self) -> Result<CertificateDer<'static>, PemFlaw> {
        if self.has_text_before_boundary {
            return Err(PemFlaw::TextBeforeBoundary);
        }
        if self.label != CERTIFICATE {
            return Err(PemFlaw::OtherLabel);
        }

        let certificate: CertificateDer<'static> = self.parse().ok_or(PemFlaw::Undecodable)?;
        AnyRef::from_der(&certificate).map_err(|_| PemFlaw::WrongLength)?;
        Ok(certificate)
    }

    /// Rewrites the section in the strict form that rustls expects, and parses it.
    fn parse<T: PemObject>(&self) -> Option<T> {
        let label = self.label;
        let base64: Zeroizing<String> = Zeroizing::new(self.base64?.split_whitespace().collect());
        let text = Zeroizing::new(format!(
            "{BEGIN}{label}{DASHES}\n{}\n{END}{label}{DASHES}\n",
            base64.as_str()
        ));

        T::from_pem_slice(text.as_bytes()).ok()
    }
}

/// Returns the sections of a text that are not commented out.
fn sections(text: &str) -> impl Iterator<Item = PemSection<'_>> {
    let is_invisible = |c: char| c.is_whitespace() || c == '\u{feff}';

    text.match_indices(BEGIN).filter_map(move |(offset, _)| {
        let line_prefix = text[..offset].rsplit('\n').next()?;
        let line_prefix = line_prefix.trim_matches(is_invisible);
        if line_prefix.starts_with('#') {
            return None;
        }

        // A section that was cut short must not take the `END` boundary of the next section.
        let until_next_section = text[offset + BEGIN.len()..].split(BEGIN).next()?;
        let (label, rest) = until_next_section.split_once(DASHES)?;

        Some(PemSection {
            begin_byte_offset: offset,
            has_text_before_boundary: !line_prefix.is_empty() && !line_prefix.ends_with(DASHES),
            label,
            base64: rest.split_once(END).map(|(base64, _)| base64),
        })
    })
}

#[cfg(test)]
mod tests;
