//! Builds the client of a bucket or a folder. Credentials come only from the config's choice.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_bootstrap::config::{ConfigError, StoreConfig, StoreCredentials, StoreEncryption, UploadChecksum};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, Certificate, ClientOptions, ObjectStore, RetryConfig, StaticCredentialProvider};

use super::content_md5::ContentMd5;
use super::error::{OpenError, reason};
use super::key_file::{KeyFile, credential};

/// Time limit of one attempt to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// The retries of one request. They end before the request's time limit, so that the caller gets
/// the server's reason instead of a timeout.
const RETRIES: RetryConfig = RetryConfig {
    backoff: BackoffConfig { init_backoff: Duration::from_millis(100), max_backoff: Duration::from_secs(1), base: 2.0 },
    max_retries: 3,
    retry_timeout: Duration::from_secs(2),
};

/// Returns the objects below the prefix of a validated config. A bucket's client adds to `http`.
pub(super) fn open(config: &StoreConfig, http: ClientOptions) -> Result<Arc<dyn ObjectStore>, OpenError> {
    if let Some((name, prefix)) = config.bucket() {
        return Ok(Arc::new(PrefixStore::new(bucket(config, name, http)?, prefix)));
    }
    // `LocalFileSystem::new_with_prefix` would keep a node from starting while the folder is away.
    let folder = Path::from_absolute_path(&config.url).map_err(|error| invalid("store.url", &config.url, error))?;
    Ok(Arc::new(PrefixStore::new(LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true), folder)))
}

fn bucket(config: &StoreConfig, name: &str, http: ClientOptions) -> Result<AmazonS3, OpenError> {
    // The call fails only if the process has its provider already.
    #[expect(deprecated, reason = "ring has no post-quantum key exchange; Cargo.toml says why it stays")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let endpoint = endpoint(config, name)?;
    let builder = AmazonS3Builder::new()
        .with_client_options(client_options(config, http, endpoint.starts_with("http://"))?)
        .with_endpoint(endpoint)
        .with_bucket_name(name)
        .with_region(&config.region)
        .with_virtual_hosted_style_request(config.virtual_hosted)
        // Some servers lack the request that deletes several objects.
        .with_disable_bulk_delete(true)
        .with_retry(RETRIES);
    let builder = with_encryption(with_credentials(builder, config)?, config);
    let built = match config.checksum {
        UploadChecksum::Crc64 => {
            builder.with_unsigned_payload(true).with_checksum_algorithm(Checksum::CRC64NVME).build()
        }
        UploadChecksum::Md5 => build_with_md5(builder.with_unsigned_payload(true), config),
        UploadChecksum::Sha256 => build_with_md5(builder.with_unsigned_payload(false), config),
    };
    built.map_err(|error| OpenError::Client(reason(&error)))
}

fn with_credentials(builder: AmazonS3Builder, config: &StoreConfig) -> Result<AmazonS3Builder, ConfigError> {
    Ok(match config.credentials {
        StoreCredentials::Keys => {
            let key = config.load_key()?;
            builder.with_credentials(match &config.access_key_file {
                Some(path) => Arc::new(KeyFile::new(path.clone(), &key)),
                None => Arc::new(StaticCredentialProvider::new(credential(&key))),
            })
        }
        StoreCredentials::WebIdentity => {
            let token_file = config.token_file.clone().unwrap_or_default();
            builder
                .with_config(AmazonS3ConfigKey::StsEndpoint, token_service(&config.region))
                .with_config(AmazonS3ConfigKey::RoleArn, config.role_arn.clone().unwrap_or_default())
                .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, token_file.to_string_lossy())
        }
        // A builder without credentials asks the metadata service.
        StoreCredentials::Instance => builder,
    })
}

/// Returns the address of AWS's token service. The regions in China have a domain of their own.
pub(super) fn token_service(region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://sts.{region}.{domain}")
}

fn with_encryption(builder: AmazonS3Builder, config: &StoreConfig) -> AmazonS3Builder {
    // `object_store` does not export this key's type.
    let method = "aws_server_side_encryption".parse().expect("object_store knows the key");
    match (config.encryption, &config.kms_key_id) {
        (None, _) => builder,
        (Some(StoreEncryption::Managed), _) => builder.with_config(method, "AES256"),
        (Some(StoreEncryption::Kms), None) => builder.with_config(method, "aws:kms"),
        (Some(StoreEncryption::Kms), Some(key_id)) => builder.with_sse_kms_encryption(key_id),
    }
}

fn build_with_md5(builder: AmazonS3Builder, config: &StoreConfig) -> object_store::Result<AmazonS3> {
    // Only a finished client hands out the source of a role's keys.
    let credentials = Arc::clone(builder.clone().build()?.credentials());
    let md5 = ContentMd5 { credentials: Arc::clone(&credentials), region: config.region.clone() };
    builder.with_credentials(credentials).with_http_connector(md5).build()
}

/// Returns the server's address, with the bucket's name if the address is virtual-hosted.
pub(super) fn endpoint(config: &StoreConfig, bucket: &str) -> Result<String, ConfigError> {
    let given = config.endpoint.as_deref().unwrap_or_default().trim_end_matches('/');
    let used = if config.virtual_hosted { given.replacen("://", &format!("://{bucket}."), 1) } else { given.into() };
    // The S3 client would panic when it signs a request for an invalid address.
    match reqwest::Url::parse(&used) {
        Ok(_) => Ok(used),
        Err(error) => Err(invalid("store.endpoint", given, format_args!("requests cannot go to {used}: {error}"))),
    }
}

fn client_options(config: &StoreConfig, http: ClientOptions, is_plain: bool) -> Result<ClientOptions, ConfigError> {
    // On a system without CAs, the attempt to load them fails even a client of plain HTTP.
    let needs_system_cas =
        config.credentials == StoreCredentials::WebIdentity || !(is_plain || config.ca_file.is_some());
    let options = http
        .with_allow_http(is_plain)
        .with_no_system_certificates(!needs_system_cas)
        .with_connect_timeout(CONNECT_TIMEOUT)
        // Each request has a time limit of its own, which depends on its size.
        .with_timeout_disabled();
    let Some(path) = &config.ca_file else { return Ok(options) };
    let pem = std::fs::read(path).map_err(|error| invalid("store.ca_file", path.display(), error))?;
    let authorities = Certificate::from_pem_bundle(&pem).ok().filter(|found| !found.is_empty());
    let authorities =
        authorities.ok_or_else(|| invalid("store.ca_file", path.display(), "found no PEM certificate"))?;
    Ok(authorities.into_iter().fold(options, ClientOptions::with_root_certificate))
}

fn invalid(key: &str, value: impl Display, reason: impl Display) -> ConfigError {
    ConfigError::Value { key: key.to_owned(), value: value.to_string(), mend: format!("{reason}; correct the value") }
}
