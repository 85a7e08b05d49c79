//! The `[store]` table: the bucket or folder that holds a cluster's backups and history.

mod access_key;

use std::path::{Component, Path, PathBuf, absolute};

use ledgermq_security::{Secret, SecretError, secret};
use serde::{Deserialize, Serialize};

pub use self::access_key::AccessKey;
use self::access_key::fits_header;
use super::ConfigError;
use super::validate::check;

/// Smallest [`StoreConfig::backup_keep_ms`] and [`StoreConfig::checkpoint_interval_ms`].
const PERIOD_MIN_MS: u64 = 1_000;
const PERIOD_MAX_MS: u64 = 10 * 365 * 86_400_000;

/// The `[store]` table of `broker.toml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoreConfig {
    /// The object store: `s3://BUCKET/PREFIX`, or the absolute path of a folder that all nodes have
    /// mounted. The bucket or folder must exist. Each cluster needs its own prefix or folder.
    /// Required.
    pub url: String,
    /// Address of the bucket's server, without the bucket's name, such as
    /// `https://s3.eu-west-1.amazonaws.com`. Required for a bucket.
    pub endpoint: Option<String>,
    /// The bucket's region, which is part of each request's signature. Default `us-east-1`.
    #[serde(default = "default_region")]
    pub region: String,
    /// Whether requests name the bucket in the host name instead of the path. Alibaba OSS and
    /// Tencent COS require that. Default false.
    #[serde(default)]
    pub virtual_hosted: bool,
    /// Path of a PEM file with the CAs that may sign the endpoint's certificate. Default: unset, so
    /// the node trusts the system's CAs.
    pub ca_file: Option<PathBuf>,
    /// The source of the bucket's credentials. `"keys"`: `access_key_id` and its secret, or
    /// `access_key_file`. `"web_identity"`: `role_arn` and `token_file`. `"instance"`: the role of
    /// the EC2 machine, from its metadata service. Default `"keys"`.
    #[serde(default)]
    pub credentials: StoreCredentials,
    /// The id of the bucket's access key. Required with `credentials = "keys"`, unless
    /// `access_key_file` is set.
    pub access_key_id: Option<String>,
    /// The secret of the bucket's access key. Default: unset.
    pub secret_access_key: Option<Secret>,
    /// Path of a file that holds the access key's secret, instead of `secret_access_key`. The node
    /// reads the file at its start. Default: unset.
    pub secret_access_key_file: Option<PathBuf>,
    /// Path of a JSON file with `AccessKeyId`, `SecretAccessKey` and, for a temporary key,
    /// `SessionToken`. It replaces `access_key_id` and its secret. The node follows changes of the
    /// file without a restart. Default: unset.
    pub access_key_file: Option<PathBuf>,
    /// The AWS role that the node assumes. Required with `credentials = "web_identity"`.
    pub role_arn: Option<String>,
    /// Path of the token that proves the node's identity to AWS. Required with
    /// `credentials = "web_identity"`.
    pub token_file: Option<PathBuf>,
    /// The checksum that each upload to a bucket carries: `"crc64"`, `"md5"` or `"sha256"`. Alibaba
    /// OSS, Tencent COS and Google Cloud Storage verify only MD5. `"sha256"` signs the body, and
    /// sends its MD5 too. CRC-64 takes far less processor time than the others. Default `"crc64"`.
    #[serde(default)]
    pub checksum: UploadChecksum,
    /// The encryption that each upload asks of the bucket's server. `"managed"`: with the server's
    /// own keys (SSE-S3). `"kms"`: with a key of its key service (SSE-KMS). Default: unset, so the
    /// bucket's own setting applies.
    pub encryption: Option<StoreEncryption>,
    /// The id or ARN of the key for `encryption = "kms"`. Default: unset, so the server chooses.
    pub kms_key_id: Option<String>,
    /// Time in milliseconds that a restore can go back. The newest checkpoint always stays. Default
    /// 86,400,000 (24 hours); 1,000 to 315,360,000,000 (10 years).
    #[serde(default = "default_backup_keep_ms")]
    pub backup_keep_ms: u64,
    /// Time in milliseconds between two checkpoints, which are copies of a Raft group's state. A
    /// restore starts from a checkpoint. Default 3,600,000 (1 hour); 1,000 to 315,360,000,000 (10
    /// years).
    #[serde(default = "default_checkpoint_interval_ms")]
    pub checkpoint_interval_ms: u64,
}

/// The source of a bucket's credentials. No source falls back to another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreCredentials {
    /// The config names an access key.
    #[default]
    Keys,
    /// AWS exchanges a token for the temporary keys of a role.
    WebIdentity,
    /// The metadata service of an EC2 machine provides temporary keys.
    Instance,
}

/// The checksum that an upload to a bucket carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UploadChecksum {
    /// CRC-64/NVME, in a signed header.
    #[default]
    Crc64,
    /// MD5, in the signed header `Content-MD5`.
    Md5,
    /// SHA-256, as a part of the request's signature. Object Lock does not count that as a
    /// checksum, so the upload carries its MD5 too.
    Sha256,
}

/// The encryption that a bucket's server applies to an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StoreEncryption {
    /// The server uses keys of its own.
    Managed,
    /// The server uses a key of its key service.
    Kms,
}

impl StoreConfig {
    /// Returns the config of a store with all defaults, which is complete for a folder.
    pub fn new(url: impl Into<String>) -> Self {
        let keys = toml::Table::from_iter([("url".to_owned(), url.into().into())]);
        keys.try_into().expect("only url is required")
    }

    /// Returns the bucket's name and the prefix, or `None` if the store is a folder.
    pub fn bucket(&self) -> Option<(&str, &str)> {
        let path = self.url.strip_prefix("s3://")?.trim_end_matches('/');
        Some(path.split_once('/').unwrap_or((path, "")))
    }

    /// Returns the text that names this store to operators. The text holds no secret.
    pub fn address(&self) -> String {
        let url = self.url.trim_end_matches('/');
        self.endpoint.as_ref().map_or_else(|| url.to_owned(), |at| format!("{url} at {}", at.trim_end_matches('/')))
    }

    /// Returns the access key. Reads the file of the key or of its secret, if there is one.
    ///
    /// # Errors
    /// A part of the key is missing or unreadable.
    pub fn load_key(&self) -> Result<AccessKey, ConfigError> {
        if let Some(path) = &self.access_key_file {
            return Ok(AccessKey::read(path)?);
        }
        let missing = |key| ConfigError::Missing { key, mend: NEEDS_KEY };
        let secret = match &self.secret_access_key_file {
            Some(path) => secret::read(path)?,
            None => self.secret_access_key.clone().ok_or_else(|| missing("store.secret_access_key"))?,
        };
        let id = self.access_key_id.clone().ok_or_else(|| missing("store.access_key_id"))?;
        Ok(AccessKey { id, secret, token: None })
    }

    /// Refuses values out of range and keys that contradict each other. Reads no file.
    ///
    /// # Errors
    /// The first invalid value or conflict.
    pub fn validate(&self) -> Result<(), ConfigError> {
        for (key, ms) in [
            ("store.backup_keep_ms", self.backup_keep_ms),
            ("store.checkpoint_interval_ms", self.checkpoint_interval_ms),
        ] {
            let is_in_range = (PERIOD_MIN_MS..=PERIOD_MAX_MS).contains(&ms);
            check(is_in_range, key, ms, "must be from 1000 to 315360000000 (10 years)")?;
        }
        // The later errors repeat the value, and would reveal a password in it.
        for (key, url) in [("store.url", Some(&self.url)), ("store.endpoint", self.endpoint.as_ref())] {
            let is_plain = url.is_none_or(|url| url.starts_with('/') || !url.contains(['@', '?']));
            check(is_plain, key, "an address with '@' or '?'", "move the credentials to their own config keys")?;
        }
        let is_valid = match self.bucket() {
            Some((name, "")) => is_word(name),
            Some((name, prefix)) => is_word(name) && prefix.split('/').all(is_word),
            None => self.url.starts_with('/') && Path::new(&self.url).components().all(|it| it != Component::ParentDir),
        };
        let mend = "write s3://BUCKET/PREFIX with letters, digits, '.', '_' and '-', or a folder's absolute path";
        check(is_valid, "store.url", format!("{:?}", self.url), mend)?;
        check(is_word(&self.region), "store.region", format!("{:?}", self.region), "write a name such as eu-west-1")?;
        self.check_access()?;
        self.check_encryption()
    }

    /// Refuses a folder that would be lost together with the node's data.
    pub(super) fn check_outside(&self, data_dir: &Path) -> Result<(), ConfigError> {
        let is_inside = absolute(data_dir).is_ok_and(|data_dir| Path::new(&self.url).starts_with(data_dir));
        check(!is_inside, "store.url", &self.url, "name a folder outside data_dir, which all nodes have mounted")
    }

    /// Checks that the config has exactly the keys that its kind of store and credentials needs.
    fn check_access(&self) -> Result<(), ConfigError> {
        if self.secret_access_key.is_some() && self.secret_access_key_file.is_some() {
            return Err(SecretError::Twice { key: "store.secret_access_key" }.into());
        }
        let is_bucket = self.bucket().is_some();
        let uses_keys = is_bucket && self.credentials == StoreCredentials::Keys;
        let uses_token = is_bucket && self.credentials == StoreCredentials::WebIdentity;
        let has_secret = self.secret_access_key.is_some() || self.secret_access_key_file.is_some();
        let has_key_file = self.access_key_file.is_some();
        if has_key_file && (self.access_key_id.is_some() || has_secret) {
            let first = if has_secret { "store.secret_access_key" } else { "store.access_key_id" }.to_owned();
            let mend = "the file holds the whole key: remove one of the two".to_owned();
            return Err(ConfigError::Conflict { first, second: "store.access_key_file".to_owned(), mend });
        }
        for (key, is_set, is_needed, mend) in [
            ("store.endpoint", self.endpoint.is_some(), is_bucket, NEEDS_ENDPOINT),
            ("store.access_key_file", has_key_file, uses_keys && has_key_file, NEEDS_KEY),
            ("store.access_key_id", self.access_key_id.is_some(), uses_keys && !has_key_file, NEEDS_KEY),
            ("store.secret_access_key", has_secret, uses_keys && !has_key_file, NEEDS_KEY),
            ("store.role_arn", self.role_arn.is_some(), uses_token, "name the role that the node assumes"),
            ("store.token_file", self.token_file.is_some(), uses_token, "name the file with the node's token"),
        ] {
            if is_needed && !is_set {
                return Err(ConfigError::Missing { key, mend });
            }
            if is_set && !is_needed {
                return Err(without_effect(key, if is_bucket { "store.credentials" } else { "store.url" }));
            }
        }
        check_id("store.access_key_id", self.access_key_id.as_deref())?;
        self.endpoint
            .iter()
            .try_for_each(|it| check(is_endpoint(it), "store.endpoint", format!("{it:?}"), NEEDS_ENDPOINT))
    }

    /// Refuses keys that would suggest an encryption that does not happen.
    fn check_encryption(&self) -> Result<(), ConfigError> {
        if self.encryption.is_some() && self.bucket().is_none() {
            return Err(without_effect("store.encryption", "store.url"));
        }
        if self.kms_key_id.is_some() && self.encryption != Some(StoreEncryption::Kms) {
            return Err(without_effect("store.kms_key_id", "store.encryption"));
        }
        check_id("store.kms_key_id", self.kms_key_id.as_deref())
    }
}

const NEEDS_ENDPOINT: &str = "name the bucket's server as https://HOST or http://HOST:PORT, without a path";
const NEEDS_KEY: &str = "give the id and the secret of the bucket's access key, or store.access_key_file, or choose \
                         other store.credentials";

fn without_effect(key: &str, because_of: &str) -> ConfigError {
    let mend = "the first key would have no effect: remove it, or correct the second key".to_owned();
    ConfigError::Conflict { first: key.to_owned(), second: because_of.to_owned(), mend }
}

fn check_id(key: &'static str, id: Option<&str>) -> Result<(), ConfigError> {
    check(id.is_none_or(fits_header), key, "not a key's id", "write the id without spaces or line breaks")
}

fn is_word(text: &str) -> bool {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    is_plain && text.len() <= 255 && !matches!(text, "" | "." | "..")
}

fn is_endpoint(text: &str) -> bool {
    let server = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    server.is_some_and(|server| is_word(&server.trim_end_matches('/').replace([':', '[', ']'], "")))
}

fn default_region() -> String {
    "us-east-1".to_owned()
}

fn default_backup_keep_ms() -> u64 {
    24 * 3_600_000
}

fn default_checkpoint_interval_ms() -> u64 {
    3_600_000
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{GOOD, parse};

    const BUCKET: &str = "[store]\nurl = 's3://b/p/'\nendpoint = 'http://127.0.0.1:1'\naccess_key_id = 'id'\n\
                          secret_access_key = 'hush'";

    /// `ledgermq dev` rewrites a config with its secret, but no output may show the secret.
    #[test]
    fn the_secret_is_kept_and_never_shown() {
        let config = parse(&format!("{GOOD}{BUCKET}")).unwrap();
        assert_eq!(config.store.as_ref().unwrap().bucket(), Some(("b", "p")));
        assert_eq!(parse(&toml::to_string(&config).unwrap()).unwrap(), config);
        assert!(!format!("{config:?} {}", toml::to_string(&config.without_secrets()).unwrap()).contains("hush"));
    }

    /// With a missing key or endpoint, the S3 client would ask a cloud that nobody has named.
    #[test]
    fn an_incomplete_or_contradictory_store_is_refused() {
        for (from, to, error) in [
            ("endpoint", "#", "store.endpoint is missing"),
            ("access_key_id", "#", "store.access_key_id is missing"),
            ("secret_access_key", "#", "store.secret_access_key is missing"),
            ("'id'", "\"id\\n\"", "without spaces or line breaks"),
            ("url", "credentials = 'web_identity'\nurl", "store.access_key_id and store.credentials"),
            ("url", "secret_access_key_file = 'f'\nurl", "both set"),
            ("url", "access_key_file = 'f'\nurl", "store.secret_access_key and store.access_key_file"),
            ("secret_access_key", "access_key_file", "store.access_key_id and store.access_key_file"),
            (BUCKET, "[store]\nurl = '/b'\naccess_key_file = 'f'", "store.access_key_file and store.url"),
            (BUCKET, "[store]\nurl = '/b'\nencryption = 'managed'", "store.encryption and store.url"),
            ("url", "kms_key_id = 'k'\nurl", "store.kms_key_id and store.encryption"),
            ("url", "encryption = 'kms'\nkms_key_id = 'a b'\nurl", "without spaces or line breaks"),
            ("url", "backup_keep_ms = 0\nurl", "store.backup_keep_ms is 0"),
            ("s3://b", "/b", "store.endpoint and store.url"),
            ("s3://b", "gs://b", "write s3://BUCKET/PREFIX"),
            ("b/p", "b/../p", "write s3://BUCKET/PREFIX"),
            ("http://", "", "https://HOST"),
            ("http://", "http://id:hush@", "move the credentials"),
            (BUCKET, "[store]\nurl = '/tmp/data/store'", "outside data_dir"),
        ] {
            let refusal = parse(&format!("{GOOD}{}", BUCKET.replacen(from, to, 1))).unwrap_err();
            assert!(refusal.contains(error) && !refusal.contains("hush"), "{to}: {refusal}");
        }
    }
}
