//! The one reader of PEM files (RFC 7468), as people join and paste them.
//!
//! The parser of rustls wants each boundary at the start of a line, and skips any other in silence. `cat` puts a boundary
//! elsewhere if a file lacks its last line end or has a byte order mark, and YAML indents it. So each section is cut out
//! first, and parsed alone. Text between sections is ignored, and so is a section that is commented out with `#`.

use std::path::Path;

use der::{AnyRef, Decode};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use zeroize::Zeroizing;

use crate::tls::CertificateFault;

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
/// What the dashes of a boundary decode to where a file in UTF-8 was joined with one in UTF-16, in either order.
const DASHES_IN_OTHER_ENCODING: [&str; 2] = ["\u{2d2d}\u{2d2d}", "-\0-\0-\0"];

/// The text between two boundaries.
struct Section<'a> {
    /// Position of its first boundary in the file, bytes.
    offset: usize,
    label: &'a str,
    /// `None` if the second boundary is missing.
    base64: Option<&'a str>,
}

impl Section<'_> {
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

fn sections(text: &str) -> impl Iterator<Item = Section<'_>> {
    text.match_indices(BEGIN).filter_map(|(offset, _)| {
        let line_start = text[..offset].rsplit('\n').next()?;
        if line_start.trim_start().starts_with('#') {
            return None;
        }

        // A section that was cut short must not borrow the end of the next one.
        let until_next = text[offset + BEGIN.len()..].split(BEGIN).next()?;
        let (label, rest) = until_next.split_once(DASHES)?;

        Some(Section {
            offset,
            label,
            base64: rest.split_once(END).map(|(base64, _)| base64),
        })
    })
}

/// Returns the certificates in the `text` of the file at `path`, in their order. There may be none.
///
/// # Errors
/// When one is damaged. Skipping it would show only later, as a server that is not trusted.
pub(crate) fn certificates(
    text: &str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, CertificateFault> {
    let mixes_encodings = DASHES_IN_OTHER_ENCODING
        .iter()
        .any(|dashes| text.contains(dashes));
    if mixes_encodings {
        let path = path.to_owned();
        return Err(CertificateFault::MixedEncodings { path });
    }

    let parse = |section: Section<'_>| {
        // Base64 that has lost a line still decodes, but then contradicts the length in its DER header.
        let whole = section
            .parse::<CertificateDer<'static>>()
            .filter(|certificate| AnyRef::from_der(certificate).is_ok());

        whole.ok_or_else(|| CertificateFault::Damaged {
            path: path.to_owned(),
            line: text[..section.offset].split('\n').count(),
        })
    };

    sections(text)
        .filter(|section| section.label == "CERTIFICATE")
        .map(parse)
        .collect()
}

/// Returns the first private key in a text.
pub(crate) fn private_key(text: &str) -> Option<PrivateKeyDer<'static>> {
    sections(text).find_map(|section| section.parse())
}

#[cfg(test)]
mod tests;
