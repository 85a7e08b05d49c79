//! Request signatures, as all official Remoting clients make them.
//!
//! A signature is the Base64 of an HMAC-SHA1 whose key is the user's password. It covers the values
//! of the header's fields, sorted by name and joined without a separator, and then the body.
//!
//! It covers neither the request code nor a time. A recorded request therefore stays valid until
//! the password changes, and only TLS prevents the recording.

use std::fmt;

use base64::Engine;
use hmac::{Hmac, KeyInit, Mac};
use sha1::Sha1;
use subtle::ConstantTimeEq;

use super::command::RemotingCommand;
use super::ext_fields::ExtLimit;
use crate::base64::STANDARD;
use crate::extension::field;

/// The header field that holds the name of the user who signed the request.
pub const ACCESS_KEY: &str = "AccessKey";
/// The header field that holds the request's signature.
pub const SIGNATURE: &str = "Signature";
/// The header field that holds the security token of a temporary access key. Servers ignore its
/// value.
pub const SECURITY_TOKEN: &str = "SecurityToken";

/// Length of a signature: 20 bytes in padded Base64.
const SIGNATURE_LEN: usize = 28;

/// Number of header fields up to which signing sorts them on the stack, without an allocation. The
/// largest known header has fewer.
const USUAL_FIELDS_MAX: usize = 32;

/// The version number of RocketMQ's Java client 4.9.3, the last release that leaves the header
/// field `_UNIQUE_KEY_QUERY` out of its signatures.
const JAVA_4_9_3: i32 = 399;

/// Which header fields a request's signature covers. Clients differ in this, so a server tries each
/// variant.
///
/// A header field that some variant leaves unsigned must never grant any right, because anybody can
/// add such a field to a signed request.
#[derive(Debug, Clone, Copy)]
enum Coverage {
    /// The signature covers all header fields.
    All,
    /// The signature covers all header fields except those that Java clients and forwarding nodes
    /// add after signing.
    WithoutLateFields,
    /// Like `WithoutLateFields`, but the signature also omits the security token, which the Go
    /// client sends but does not sign.
    WithoutToken,
}

impl Coverage {
    fn includes(self, name: &str, version: i32) -> bool {
        match name {
            SIGNATURE => false,
            "__ZONE_NAME" | "__ZONE_MODE" | field::FORWARDED | field::FORWARDED_USER => matches!(self, Self::All),
            "_UNIQUE_KEY_QUERY" => matches!(self, Self::All) || version > JAVA_4_9_3,
            SECURITY_TOKEN => !matches!(self, Self::WithoutToken),
            _ => true,
        }
    }

    /// Returns the header fields of `request` that this kind of signature covers, in no particular
    /// order.
    fn fields(self, request: &RemotingCommand) -> impl Iterator<Item = (&str, &str)> {
        request.ext.iter().filter(move |(name, _)| self.includes(name, request.version))
    }
}

/// The HMAC key that is derived from a password. Anybody who has it can sign requests, so it is as
/// secret as the password.
#[derive(Clone)]
pub struct SigningKey(Hmac<Sha1>);

impl SigningKey {
    /// Derives the signing key from a password.
    pub fn new(password: impl AsRef<[u8]>) -> Self {
        Self(Hmac::new_from_slice(password.as_ref()).expect("HMAC takes a key of any length"))
    }

    /// Returns the signature of these fields and this body. `fields` must not repeat a name or
    /// contain [`SIGNATURE`].
    pub fn signature<'a>(&self, fields: impl IntoIterator<Item = (&'a str, &'a str)>, body: &[u8]) -> String {
        self.digits(fields.into_iter(), body).into_iter().map(char::from).collect()
    }

    /// Whether this key made the request's signature.
    ///
    /// The comparison takes constant time, and a usual header needs no allocation. Clients differ
    /// in which fields they sign, so up to three signatures are computed.
    pub fn verifies(&self, request: &RemotingCommand) -> bool {
        let Some(given) = request.ext.get(SIGNATURE).filter(|given| given.len() == SIGNATURE_LEN) else {
            return false;
        };
        let matches = |coverage: Coverage| -> bool {
            self.digits(coverage.fields(request), &request.body)[..].ct_eq(given.as_bytes()).into()
        };
        let is_different =
            |coverage: Coverage| !coverage.fields(request).eq(Coverage::WithoutLateFields.fields(request));
        matches(Coverage::WithoutLateFields)
            || [Coverage::WithoutToken, Coverage::All].into_iter().any(|other| is_different(other) && matches(other))
    }

    /// Returns the HMAC-SHA1 of `text`. gRPC clients sign their calls with it.
    pub fn mac(&self, text: &[u8]) -> [u8; 20] {
        self.0.clone().chain_update(text).finalize().into_bytes().into()
    }

    /// Whether `given` is the HMAC-SHA1 of `text`. The comparison takes constant time.
    pub fn verifies_mac(&self, text: &[u8], given: &[u8]) -> bool {
        self.mac(text)[..].ct_eq(given).into()
    }

    fn digits<'a>(&self, mut fields: impl Iterator<Item = (&'a str, &'a str)>, body: &[u8]) -> [u8; SIGNATURE_LEN] {
        let mut usual = [("", ""); USUAL_FIELDS_MAX];
        let len = usual.iter_mut().zip(&mut fields).map(|(place, field)| *place = field).count();
        let mut many: Vec<_> = fields.collect();
        let sorted = if many.is_empty() {
            &mut usual[..len]
        } else {
            many.extend(usual);
            &mut many[..]
        };
        sorted.sort_unstable_by_key(|(name, _)| *name);

        let mut mac = self.0.clone();
        for (_, value) in sorted {
            mac.update(value.as_bytes());
        }
        mac.update(body);
        let hash = mac.finalize().into_bytes();

        let mut digits = [0; SIGNATURE_LEN];
        STANDARD.encode_slice(hash, &mut digits).expect("20 bytes fit into 28 digits");
        digits
    }
}

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey(..)")
    }
}

/// A user's name and password, for signing requests.
#[derive(Debug, Clone)]
pub struct Credentials {
    user: String,
    key: SigningKey,
}

impl Credentials {
    /// Creates credentials. RocketMQ calls the two parts access key and secret key.
    pub fn new(user: impl Into<String>, password: impl AsRef<[u8]>) -> Self {
        Self { user: user.into(), key: SigningKey::new(password) }
    }

    /// Returns the user's name.
    pub fn user(&self) -> &str {
        &self.user
    }

    /// Adds the user's name and the signature to a finished request, replacing earlier ones.
    ///
    /// # Errors
    /// [`ExtLimit`] if the header has no room for the two fields.
    pub fn sign(&self, request: &mut RemotingCommand) -> Result<(), ExtLimit> {
        request.ext.try_insert(ACCESS_KEY, &self.user)?;
        let signature = self.key.signature(Coverage::All.fields(request), &request.body);
        request.ext.try_insert(SIGNATURE, &signature)
    }
}

/// Returns the user that a request names. The name proves nothing until [`SigningKey::verifies`]
/// has accepted the request.
pub fn claimed_user(request: &RemotingCommand) -> Option<&str> {
    request.ext.get(ACCESS_KEY).filter(|name| !name.is_empty())
}
