//! Reads the names and the expiry of an X.509 certificate. Nothing here verifies a certificate.

use std::time::Duration;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use webpki::EndEntityCert;
use yasna::models::TaggedDerValue;
use yasna::tags::{TAG_IA5STRING, TAG_OID, TAG_PRINTABLESTRING, TAG_UTF8STRING};
use yasna::{BERReader, PCBit};

use super::reasons::webpki_cause;

/// The object identifier of a common name, 2.5.4.3, in DER.
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// Returns the names in a certificate: the subject's common name, then the DNS names, then the
/// URIs.
pub(super) fn names(certificate: &CertificateDer<'_>) -> Box<[String]> {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else { return Box::default() };
    let alternatives = parsed.valid_dns_names().chain(parsed.valid_uri_names());
    common_name(parsed.subject()).into_iter().chain(alternatives.map(str::to_owned)).collect()
}

/// Returns the common name in the contents of a certificate's subject. Returns `None` if there are
/// several, because the CA may have checked only one of them.
fn common_name(subject: &[u8]) -> Option<String> {
    // `read_tagged_der` of yasna 0.6 panics if a position plus a length overflows. Such a length
    // begins with these bytes, which no text contains.
    if subject.windows(5).any(|bytes| bytes == [0xff; 5]) {
        return None;
    }
    // webpki strips the subject's own tag and length, which the parser needs.
    let subject = yasna::construct_der(|writer| writer.write_sequence(|sets| sets.next().write_der(subject)));
    let mut names = Vec::new();
    let mut read_attribute = |attribute: BERReader<'_, '_>| {
        attribute.read_sequence(|pair| {
            // `read_oid` would refuse the 128-bit numbers in identifiers below 2.25.
            let identifier = pair.next().read_tagged_implicit(TAG_OID, |identifier| identifier.read_bytes())?;
            let value = pair.next().read_tagged_der()?;
            if identifier == COMMON_NAME {
                names.push(text(&value));
            }
            Ok(())
        })
    };
    // A subject is a list of sets of attributes. BER, unlike DER, allows a set in any order.
    yasna::parse_ber(&subject, |sets| sets.read_sequence_of(|set| set.read_set_of(&mut read_attribute))).ok()?;
    let [name] = <[_; 1]>::try_from(names).ok()?;
    name
}

/// Returns a value if it is text in UTF-8.
fn text(value: &TaggedDerValue) -> Option<String> {
    let is_text = matches!(value.tag(), TAG_UTF8STRING | TAG_PRINTABLESTRING | TAG_IA5STRING);
    (is_text && value.pcbit() == PCBit::Primitive).then(|| String::from_utf8(value.value().to_vec()).ok())?
}

/// Whether a CA of `roots` is named as the certificate's issuer.
pub(super) fn names_issuer_in(certificate: &CertificateDer<'_>, roots: &RootCertStore) -> bool {
    let Ok(parsed) = EndEntityCert::try_from(certificate) else { return false };
    roots.roots.iter().any(|root| *root.subject == *parsed.issuer())
}

/// Whether the certificate is valid now, but marked as a CA. `openssl req -x509` marks it so.
pub(super) fn is_marked_as_ca(certificate: &CertificateDer<'_>) -> bool {
    // No CA is needed, because the mark is checked before the issuer.
    let verified = ParsedCertificate::try_from(certificate).and_then(|parsed| {
        verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], UnixTime::now(), &[])
    });
    verified.is_err_and(|error| matches!(webpki_cause(&error), Some(webpki::Error::CaUsedAsEndEntity)))
}

/// Returns the last second in which the certificate is valid, as a Unix time.
pub(super) fn expiry_seconds(certificate: &CertificateDer<'_>) -> Option<u64> {
    // rustls 0.23 reveals a certificate's expiry only in its "expired" error, so verify the
    // certificate at a time in the far future. No CA is needed, because the time is checked first.
    let (parsed, never) = (ParsedCertificate::try_from(certificate).ok()?, UnixTime::since_unix_epoch(Duration::MAX));
    match verify_server_cert_signed_by_trust_anchor(&parsed, &RootCertStore::empty(), &[], never, &[]) {
        Err(rustls::Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            Some(not_after.as_secs())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DnType, KeyPair, SanType};

    use super::*;

    /// All names must be read from a client certificate, even from a long subject, because any of
    /// them may identify a user.
    #[test]
    fn the_subject_and_the_alternative_names_are_read() {
        let mut params = CertificateParams::new(vec!["orders.example".to_owned(), "10.1.2.3".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::OrganizationName, "o".repeat(300));
        params.distinguished_name.push(DnType::CommonName, "n".repeat(130));
        params.subject_alt_names.push(SanType::URI("spiffe://shop/orders".try_into().unwrap()));
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        assert_eq!(*names(certificate.der()), [&*"n".repeat(130), "orders.example", "spiffe://shop/orders"]);
        assert_eq!(expiry_seconds(certificate.der()), Some(946_684_800));
    }

    /// A certificate with two common names must yield neither. Otherwise a user could pass for
    /// another.
    #[test]
    fn an_ambiguous_or_cut_subject_has_no_common_name() {
        let one = b"\x31\x0a\x30\x08\x06\x03\x55\x04\x03\x0c\x01a";
        assert_eq!(common_name(one).as_deref(), Some("a"));
        assert_eq!(common_name(&one.repeat(2)), None);
        assert!((0..one.len()).all(|len| common_name(&one[..len]).is_none()));
        let endless = b"\x31\x11\x30\x0f\x06\x03\x55\x04\x03\x0c\x88\xff\xff\xff\xff\xff\xff\xff\xff";
        assert_eq!(common_name(endless), None);
    }

    /// Unusual attributes must not hide the common name, or its user could not sign in.
    #[test]
    fn the_common_name_is_found_among_unusual_attributes() {
        let element = |tag: u8, contents: &[u8]| [&[tag, contents.len() as u8], contents].concat();
        let attribute = |identifier: &[u8], value: &[u8]| element(0x30, &[&element(6, identifier), value].concat());
        let uuid_identifier = [&[0x69][..], &[0x81; 18], &[1]].concat();
        let unsorted = [
            attribute(&uuid_identifier, b"\x0c\x01u"),
            // A postal address is a list, and this organization's name is in UTF-16.
            attribute(&[0x55, 4, 16], b"\x30\x03\x0c\x01p"),
            attribute(&[0x55, 4, 10], b"\x1e\x02\x00o"),
            // A private attribute can have any structure, here a list with a context tag.
            attribute(&[0x2a, 3, 4], b"\x30\x05\xa0\x03\x0c\x01a"),
            // Some CAs write an underscore into a PrintableString, which has no such character.
            attribute(COMMON_NAME, b"\x13\x03a_b"),
        ];
        assert_eq!(common_name(&element(0x31, &unsorted.concat())).as_deref(), Some("a_b"));
    }
}
