//! The file with the password of the cluster's first Super user: a bare password, or a credentials
//! file in TOML.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::secret::{self, Secret, SecretError};
use crate::whole_file;

/// The user's name and password in a TOML credentials file.
#[derive(Serialize, Deserialize)]
pub(super) struct CredentialsFile {
    pub(super) user: Option<String>,
    pub(super) password: Secret,
}

/// Reads the password file of the cluster's first Super user. If the file does not exist, first
/// creates it with a random password.
pub(super) fn read_or_draw(path: &Path, user: &str) -> Result<CredentialsFile, SecretError> {
    let is_toml = path.extension().is_some_and(|extension| extension == "toml");
    if !path.try_exists().map_err(|error| SecretError::file(path, error))? {
        let drawn = CredentialsFile { user: Some(user.to_owned()), password: secret::draw() };
        let contents = if is_toml {
            toml::to_string(&drawn).expect("two texts make valid TOML")
        } else {
            format!("{}\n", drawn.password.expose())
        };
        match whole_file::create_private(path, &contents) {
            Ok(()) => tracing::info!(user, file = %path.display(), "drew the first user's password"),
            // Another node that shares the password file has just created it, so use that node's
            // password.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(SecretError::file(path, error)),
        }
    }
    if !is_toml {
        return Ok(CredentialsFile { user: None, password: secret::read(path)? });
    }
    let text = secret::read_text(path)?;
    // Replace the TOML parser's error, which would quote a line of the file and so could reveal the
    // password.
    let file: CredentialsFile = toml::from_str(&text.decoded())
        .map_err(|_| SecretError::contents(path, "a credentials file is TOML with the line password = \"...\""))?;
    secret::check_decoding(path, &text, file.password.expose())?;
    secret::check_decoding(path, &text, file.user.as_deref().unwrap_or_default())?;
    Ok(file)
}
