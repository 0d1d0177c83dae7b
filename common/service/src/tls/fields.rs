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

/// Returns the elements of a `SEQUENCE` that has exactly `N`.
pub(crate) fn elements<const N: usize>(sequence: AnyRef<'_>) -> Option<[AnyRef<'_>; N]> {
    let elements: Vec<AnyRef<'_>> = sequence.decode_as().ok()?;
    elements.try_into().ok()
}

/// Returns `notBefore` and `notAfter`.
pub(super) fn validity(certificate: &[u8]) -> Option<[AnyRef<'_>; 2]> {
    elements(sequence(certificate, VALIDITY_POSITION)?)
}

/// Returns the subject's value if it has a single attribute, such as a common name.
pub(crate) fn plain_subject(certificate: &[u8]) -> Option<&[u8]> {
    let [only] = elements(sequence(certificate, SUBJECT_POSITION)?)?;
    let [_type, value] = elements(AnyRef::from_der(only.value()).ok()?)?;
    Some(value.value())
}
