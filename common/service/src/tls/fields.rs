//! The fields of a certificate (RFC 5280, section 4.1) that rustls does not expose.

use der::{Decode, Tag, Tagged, asn1::AnyRef};

// Positions among the fields of type `SEQUENCE`, where the algorithm and the issuer come first.
// Other fields are not counted, because the version field is optional.
const VALIDITY_POSITION: usize = 2;
const SUBJECT_POSITION: usize = 3;

fn sequence(certificate: &[u8], position: usize) -> Option<AnyRef<'_>> {
    let certificate = Vec::<AnyRef<'_>>::from_der(certificate).ok()?;
    let fields: Vec<AnyRef<'_>> = certificate.first()?.decode_as().ok()?;
    fields
        .into_iter()
        .filter(|field| field.tag() == Tag::Sequence)
        .nth(position)
}

/// Returns `notBefore` and `notAfter`.
pub(super) fn validity(certificate: &[u8]) -> Option<[AnyRef<'_>; 2]> {
    sequence(certificate, VALIDITY_POSITION)?.decode_as().ok()
}

/// Returns the subject's value if it has a single attribute, such as a common name.
pub(crate) fn plain_subject(certificate: &[u8]) -> Option<&[u8]> {
    let [only]: [AnyRef<'_>; 1] = sequence(certificate, SUBJECT_POSITION)?.decode_as().ok()?;
    let [_type, value] = <[AnyRef<'_>; 2]>::from_der(only.value()).ok()?;
    Some(value.value())
}
