//! The `authorization` header, as all official gRPC clients make it.
//!
//! ```text
//! MQv2-HMAC-SHA1 Credential=USER[/REGION/SERVICE], SignedHeaders=x-mq-date-time, Signature=HEX
//! ```
//! The signature is an HMAC-SHA1 of the `x-mq-date-time` header, with the user's password as key.
//! It covers nothing of the request, and clients write local times, so its age cannot be checked. A
//! recorded header therefore allows any call until the password changes. Only TLS prevents the
//! recording.
//!
//! Remoting signs with the same key and algorithm. The signed text must therefore look like a date.
//! Otherwise the signature of any recorded Remoting request would be valid here.

use ledgermq_protocol::remoting::signature::SigningKey;

use crate::header::DATE_TIME;

const ALGORITHM: &str = "MQv2-HMAC-SHA1";

/// Length of an HMAC-SHA1 in bytes.
const MAC_BYTES: usize = 20;

/// Returns the `authorization` header for a call whose `x-mq-date-time` is `date_time`.
pub fn authorization(user: &str, key: &SigningKey, date_time: &str) -> String {
    let hex: String = key.mac(date_time.as_bytes()).iter().map(|byte| format!("{byte:02X}")).collect();
    format!("{ALGORITHM} Credential={user}, SignedHeaders={DATE_TIME}, Signature={hex}")
}

/// The parts of an `authorization` header.
pub struct Authorization<'a> {
    /// The user that the header names. The name proves nothing until the signature is verified.
    pub user: &'a str,
    /// The signature, or `None` if it is missing or malformed.
    mac: Option<[u8; MAC_BYTES]>,
}

impl<'a> Authorization<'a> {
    /// Parses a header. Returns `None` if the header names no user. Python's client sends such a
    /// header when it has no credentials.
    pub fn parse(value: &'a str) -> Option<Self> {
        let (_algorithm, items) = value.split_once(' ')?;
        let item = |name: &str| items.split(',').find_map(|item| item.trim().strip_prefix(name)?.strip_prefix('='));
        let user = item("Credential")?.split('/').next().filter(|user| !user.is_empty())?;
        Some(Self { user, mac: item("Signature").and_then(decode_hex) })
    }

    /// Whether `key` made the signature for this `x-mq-date-time`. The comparison takes constant
    /// time.
    pub fn is_signed_by(&self, key: &SigningKey, date_time: &[u8]) -> bool {
        is_date(date_time, self.user) && self.mac.is_some_and(|mac| key.verifies_mac(date_time, &mac))
    }
}

/// Whether `text` has the shape of a date that a client writes. The value is not checked, because
/// Java and C# write the date in the calendar of their locale.
fn is_date(text: &[u8], user: &str) -> bool {
    let leading_digits = |text: &[u8]| text.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let fits = |text: &[u8], shape: &str| {
        let is_alike = |(byte, wanted): (&u8, u8)| if wanted == b'9' { byte.is_ascii_digit() } else { *byte == wanted };
        text.len() == shape.len() && text.iter().zip(shape.bytes()).all(is_alike)
    };
    let is_zone = |text: &[u8]| ["Z", "+99:99", "-99:99"].iter().any(|shape| fits(text, shape));
    match text.split_at(leading_digits(text)) {
        // A year of the Japanese calendar can have one digit.
        (day, time) if (5..=8).contains(&day.len()) => fits(time, "T999999Z"),
        // The commands `drill` and `bench` write milliseconds since 1970. The signed text of a
        // Remoting request begins with the user's name, which can be a number too.
        (millis, []) => millis.len() == 13 && !millis.starts_with(user.as_bytes()),
        // The Rust client writes RFC 3339.
        _ => text.split_at_checked(19).is_some_and(|(seconds, rest)| {
            let fraction = rest.strip_prefix(b".").map(|digits| &digits[leading_digits(digits)..]);
            fits(seconds, "9999-99-99T99:99:99") && is_zone(fraction.unwrap_or(rest))
        }),
    }
}

fn decode_hex(hex: &str) -> Option<[u8; MAC_BYTES]> {
    let (pairs, []) = hex.as_bytes().as_chunks::<2>() else { return None };
    let pairs: &[[u8; 2]; MAC_BYTES] = pairs.try_into().ok()?;
    let digit = |byte: u8| char::from(byte).to_digit(16).map(|digit| digit as u8);
    let mut mac = [0; MAC_BYTES];
    for (byte, [high, low]) in mac.iter_mut().zip(pairs) {
        *byte = (digit(*high)? << 4) | digit(*low)?;
    }
    Some(mac)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A key, a text, and their HMAC-SHA1 as Python computes it.
    const KEY: &str = "Jefe";
    const TEXT: &str = "20261226T160000Z";
    const MAC: &str = "2f7edabb8fdaa0723aab4e5f2a41910c1115efd4";

    fn signer(header: &str, text: &str) -> Option<String> {
        let parsed = Authorization::parse(header)?;
        parsed.is_signed_by(&SigningKey::new(KEY), text.as_bytes()).then(|| parsed.user.to_owned())
    }

    #[test]
    fn the_forms_of_all_clients_are_verified() {
        let own = authorization("ann", &SigningKey::new(KEY), TEXT);
        assert!(own.ends_with(&MAC.to_uppercase()));
        assert_eq!(signer(&own, TEXT).as_deref(), Some("ann"));
        for credential in ["ann", "ann//Rocketmq", "ann/region/service"] {
            let header = format!("{ALGORITHM} Credential={credential}, SignedHeaders={DATE_TIME}, Signature={MAC}");
            assert_eq!(signer(&header, TEXT).as_deref(), Some("ann"));
            assert_eq!(signer(&header, "20261226T160001Z"), None);
        }
    }

    /// The signature of a recorded Remoting request must not serve for a gRPC call.
    #[test]
    fn only_a_date_can_be_signed() {
        let is_taken = |user, text| signer(&authorization(user, &SigningKey::new(KEY), text), text).is_some();
        let of_other_calendars = ["25691226T160000Z", "081226T160000Z", "81226T160000Z"];
        let of_rust = ["2026-12-26T16:00:00Z", "2026-12-26T16:00:00.123456789+08:00", "2026-12-26T16:00:00-05:00"];
        for date in of_other_calendars.into_iter().chain(of_rust).chain(["1798300800000"]) {
            assert!(is_taken("ann", date), "{date}");
        }
        for text in ["ann", "annTBW102", "ann20261226T160000Z", "20261226T160000Zx", "2026-12-26T16:00:00Zx", "1001"] {
            assert!(!is_taken("ann", text), "{text}");
        }
        assert!(!is_taken("8613800000000", "8613800000000"));
    }

    #[test]
    fn a_malformed_header_proves_nothing() {
        for signature in ["", &MAC[..38], &format!("{MAC}0"), &format!("{MAC}00"), &MAC.replace('e', "g")] {
            assert_eq!(signer(&format!("{ALGORITHM} Credential=ann, Signature={signature}"), TEXT), None);
        }
        assert_eq!(signer(&authorization("ann", &SigningKey::new(KEY), ""), ""), None);
        for header in ["", ALGORITHM, &format!("{ALGORITHM} Credential=, Signature={MAC}")] {
            assert!(Authorization::parse(header).is_none());
        }
    }
}
