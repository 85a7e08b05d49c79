//! The encryption of passwords, so that logs, snapshots and backups do not reveal them.
//!
//! A signature can be checked only with the password itself, so a hash cannot be stored instead.
//!
//! ```text
//! sealed password: 4 bytes key id | 12 bytes nonce | padded password, encrypted | 16 bytes tag
//! ```
//!
//! The cipher is ChaCha20-Poly1305. The user's name is its associated data, so an encrypted
//! ("sealed") password cannot be moved to another user.
//!
//! The nonce is a keyed hash of name and password. Different inputs thus get different nonces
//! without random numbers, and every leader computes the same table from the same change.

use std::fmt;
use std::path::Path;

use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::{hkdf, hmac};

use crate::secret::{self, KEY_LEN_MIN, Secret, SecretError};

const KEY_ID_LEN: usize = 4;

/// Passwords are padded to a multiple of this many bytes before encryption, which hides their exact
/// length.
const PADDING_STEP: usize = 32;
/// The byte that marks the end of a password before encryption. The rest of the padding is zeros.
const PADDING_START: u8 = 0x80;

/// An encrypted password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SealedPassword(pub(crate) Vec<u8>);

impl SealedPassword {
    /// Returns the id of the key that encrypted the password.
    pub(crate) fn key_id(&self) -> Option<KeyId> {
        self.0.first_chunk().copied().map(KeyId)
    }
}

/// The id of a key that encrypts passwords. Unlike the key, it is not secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyId([u8; KEY_ID_LEN]);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", u32::from_be_bytes(self.0))
    }
}

#[derive(Clone)]
struct Key {
    id: KeyId,
    cipher: LessSafeKey,
    nonces: hmac::Key,
}

impl Key {
    fn derive(secret: &str) -> Self {
        const FITS: &str = "HKDF can produce 32 bytes";
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, b"ledgermq password key 1").extract(secret.as_bytes());
        let part = |purpose: &[u8]| {
            let mut bytes = [0; 32];
            root.expand(&[purpose], hkdf::HKDF_SHA256).and_then(|output| output.fill(&mut bytes)).expect(FITS);
            bytes
        };
        let [a, b, c, d, ..] = part(b"id");
        let cipher = UnboundKey::new(&CHACHA20_POLY1305, &part(b"cipher")).expect("the cipher takes 32 bytes");
        Self {
            id: KeyId([a, b, c, d]),
            cipher: LessSafeKey::new(cipher),
            nonces: hmac::Key::new(hmac::HMAC_SHA256, &part(b"nonces")),
        }
    }

    fn seal(&self, user: &str, password: &Secret) -> SealedPassword {
        let mut text = [password.expose().as_bytes(), &[PADDING_START]].concat();
        text.resize(text.len().next_multiple_of(PADDING_STEP), 0);

        let user_len = (user.len() as u64).to_be_bytes();
        let hash = hmac::sign(&self.nonces, &[&user_len, user.as_bytes(), &text].concat());
        let nonce: [u8; NONCE_LEN] = *hash.as_ref().first_chunk().expect("a hash is longer than a nonce");
        self.cipher
            .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(user), &mut text)
            .expect("a password is far below the cipher's limit");
        SealedPassword([&self.id.0[..], &nonce, &text].concat())
    }

    fn open(&self, user: &str, sealed: &SealedPassword) -> Option<Secret> {
        let (nonce, text) = sealed.0.strip_prefix(&self.id.0)?.split_first_chunk()?;
        let mut text = text.to_vec();
        let padded =
            self.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(user), &mut text).ok()?;
        let end = padded.iter().rposition(|byte| *byte == PADDING_START)?;
        str::from_utf8(&padded[..end]).ok().map(Secret::new)
    }
}

/// The keys that encrypt the users' stored passwords. The first key encrypts, and all keys decrypt.
/// The default value has no key, so no user can be created with it.
///
/// To replace a key, add the new one as the second key on all servers, and then make it the first.
/// After [`crate::Change::Reseal`], the old key can be deleted.
#[derive(Clone, Default)]
pub struct PasswordKeys(Vec<Key>);

impl PasswordKeys {
    /// Derives one key for encrypting passwords from each secret.
    pub fn new<'a>(secrets: impl IntoIterator<Item = &'a str>) -> Self {
        Self(secrets.into_iter().map(Key::derive).collect())
    }

    /// Returns the keys in `acl.password_key_file`, followed by the key of the cluster secret.
    /// Empty lines and lines that start with '#' are skipped.
    ///
    /// A line of the file gives the same key as a cluster secret with the same text. To replace the
    /// cluster secret, put the old one into the file, so that the passwords stay readable.
    ///
    /// # Errors
    /// Fails if the file is unreadable, has no key, or has a key that is too short.
    pub fn load(file: Option<&Path>, cluster_secret: Option<&Secret>) -> Result<Self, SecretError> {
        let mut keys = Vec::new();
        if let Some(path) = file {
            let text = secret::read_text(path)?;
            for (n, line) in text.verbatim().lines().map(str::trim).enumerate() {
                if line.is_empty() || line.starts_with('#') {
                    continue;
                }
                secret::check_decoding(path, &text, line)?;
                secret::warn_of_invisible(path, line);
                if line.len() < KEY_LEN_MIN {
                    return Err(SecretError::TooShort { name: format!("line {} of {}", n + 1, path.display()) });
                }
                keys.push(Key::derive(line));
            }
            if keys.is_empty() {
                return Err(SecretError::contents(path, "the file has no key"));
            }
        }
        keys.extend(cluster_secret.map(|secret| Key::derive(secret.expose())));
        Ok(Self(keys))
    }

    /// Whether there is no key with which to encrypt passwords.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ids of the keys that encrypt passwords. The ids are not secret.
    pub fn ids(&self) -> Vec<String> {
        self.0.iter().map(|key| key.id.to_string()).collect()
    }

    /// Encrypts a user's password. Returns `None` if there is no key.
    pub(crate) fn seal(&self, user: &str, password: &Secret) -> Option<SealedPassword> {
        Some(self.0.first()?.seal(user, password))
    }

    /// Decrypts a user's password. Returns `None` if the key that encrypted it is missing, or if
    /// the encrypted bytes were altered.
    pub(crate) fn open(&self, user: &str, sealed: &SealedPassword) -> Option<Secret> {
        self.0.iter().find_map(|key| key.open(user, sealed))
    }
}

impl fmt::Debug for PasswordKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PasswordKeys").field(&self.ids()).finish()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// An encrypted password must decrypt only for its own user, only with its own key, and
        /// only if every bit is intact.
        #[test]
        fn only_the_intact_password_of_the_same_user_opens(text in ".{0,70}", bit: prop::sample::Index) {
            let (keys, password) = (PasswordKeys::new(["old"]), Secret::new(text));
            let mut sealed = keys.seal("alice", &password).unwrap();
            prop_assert_eq!(PasswordKeys::new(["new", "old"]).open("alice", &sealed), Some(password));
            prop_assert_eq!(PasswordKeys::new(["new"]).open("alice", &sealed), None);
            prop_assert_eq!(keys.open("bob", &sealed), None);
            let bit = bit.index(sealed.0.len() * 8);
            sealed.0[bit / 8] ^= 1 << (bit % 8);
            prop_assert_eq!(keys.open("alice", &sealed), None);
        }
    }

    /// Different users or passwords must get different nonces, because a repeated nonce breaks the
    /// cipher. The encrypted size must not reveal a password's length.
    #[test]
    fn nonces_differ_and_sizes_do_not() {
        let keys = PasswordKeys::new(["key"]);
        let inputs = [("a", "bc"), ("ab", "c"), ("b", "bc"), ("a", "a much longer password")];
        let sealed = inputs.map(|(user, password)| keys.seal(user, &Secret::new(password)).unwrap().0);
        let nonces: std::collections::BTreeSet<_> = sealed.iter().map(|it| &it[KEY_ID_LEN..][..NONCE_LEN]).collect();
        assert_eq!(nonces.len(), inputs.len());
        assert!(sealed.iter().all(|it| it.len() == sealed[0].len()));
    }

    /// Passwords that were encrypted with the cluster secret must stay readable after a password
    /// key file is configured.
    #[test]
    fn the_file_s_keys_come_before_the_cluster_secret() {
        let dir = tempfile::tempdir().unwrap();
        let (path, key, cluster) = (dir.path().join("keys"), secret::draw(), secret::draw());
        let load = |contents: &str| {
            std::fs::write(&path, contents).unwrap();
            PasswordKeys::load(Some(&path), Some(&cluster))
        };
        let loaded = load(&format!("# new\n\n {} \n", key.expose())).unwrap();
        assert_eq!(loaded.ids(), PasswordKeys::new([key.expose(), cluster.expose()]).ids());
        assert!(load("# new\nshort").unwrap_err().to_string().contains("line 2"));
        assert!(load("# nothing").unwrap_err().to_string().contains("no key"));

        std::fs::write(&path, [b"# f\xfcr 2027\n", key.expose().as_bytes()].concat()).unwrap();
        assert_eq!(PasswordKeys::load(Some(&path), Some(&cluster)).unwrap().ids(), loaded.ids());
        std::fs::write(&path, [b"\xfc", key.expose().as_bytes()].concat()).unwrap();
        assert!(PasswordKeys::load(Some(&path), None).unwrap_err().to_string().contains("not UTF-8"));
    }
}
