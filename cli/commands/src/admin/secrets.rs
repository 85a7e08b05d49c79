//! `ledgermq admin secrets`: fills a folder with the secrets of a cluster whose servers can all
//! read that folder, such as containers on one host. [`crate::secrets`] lists the files.
//!
//! The command may run before every start of the servers. It draws the secrets only once, because
//! the users' passwords are encrypted with the cluster secret.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use ledgermq_security::whole_file::{self, Readers};

use super::listed::birth::check_may_get_secrets;
use crate::secrets::{FIRST_USER, Secrets};
use crate::terminal::say;

/// Arguments of `admin secrets`.
#[derive(Debug, Clone, Args)]
pub(super) struct SecretsArgs {
    /// Folder for the files cluster-secret, credentials.toml, tls/ca.pem, tls/server.pem and
    /// tls/server.key. Existing secrets are kept
    #[arg(value_name = "FOLDER")]
    folder: PathBuf,
    /// Host names and IP addresses at which clients reach the servers. Each run writes a new
    /// certificate for these hosts and for loopback
    #[arg(long, value_name = "HOST,...", value_delimiter = ',')]
    hosts: Vec<String>,
    /// File on another volume that remembers that secrets were drawn. If it exists, an empty FOLDER
    /// is refused
    #[arg(long, value_name = "FILE")]
    mark_file: Option<PathBuf>,
    /// Configs that the nodes adopt (their key `adopt`). No secrets are drawn for a node that has
    /// other secrets, or that cannot store users yet. A missing file is fine
    #[arg(long, value_name = "FILE,...", value_delimiter = ',')]
    adopted: Vec<PathBuf>,
}

/// Runs the subcommand.
pub(super) fn run(args: &SecretsArgs) -> Result<()> {
    let secrets = Secrets(&args.folder);
    if !secrets.exist() {
        if let Some(mark) = &args.mark_file {
            check_never_drawn(mark, &args.folder)?;
        }
        for path in &args.adopted {
            if path.try_exists().with_context(|| format!("cannot read {}", path.display()))? {
                check_may_get_secrets(&ledgermq_loader::read(path)?)?;
            }
        }
        secrets.draw()?;
    }
    if let Some(mark) = &args.mark_file {
        let text = format!("The secrets in {} were drawn.\n", args.folder.display());
        whole_file::replace(mark, text, Readers::Anybody)
            .with_context(|| format!("cannot write {}", mark.display()))?;
    }
    // An IPv6 address comes in brackets if it is also used in front of a port.
    secrets.certify(args.hosts.iter().map(|host| host.trim_matches(['[', ']']).to_owned()))?;
    say(format_args!("the password of the user {FIRST_USER} is in {}", secrets.credentials().display()));
    Ok(())
}

fn check_never_drawn(mark: &Path, folder: &Path) -> Result<()> {
    ensure!(
        !mark.try_exists().with_context(|| format!("cannot read {}", mark.display()))?,
        "{} has lost its secrets, and new secrets could not decrypt the stored passwords: restore that folder. If \
         the cluster is gone too, delete {}",
        folder.display(),
        mark.display()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A second cluster secret would lock all users out. Only the certificate may change.
    #[test]
    fn secrets_are_drawn_only_once() {
        let dir = tempfile::tempdir().unwrap();
        let (folder, mark) = (dir.path().join("secrets"), dir.path().join("drawn"));
        let run_for = |host: &str| {
            let (folder, hosts, adopted) = (folder.clone(), vec![host.to_owned()], vec![dir.path().join("absent")]);
            run(&SecretsArgs { folder, hosts, mark_file: Some(mark.clone()), adopted })
        };
        let read = |name: &str| std::fs::read(folder.join(name)).unwrap();
        let kept = || ["cluster-secret", "credentials.toml", "tls/ca.pem"].map(read);

        run_for("192.0.2.7").unwrap();
        let (first, certificate) = (kept(), read("tls/server.pem"));
        run_for("[2001:db8::7]").unwrap();
        assert_eq!(kept(), first);
        assert_ne!(read("tls/server.pem"), certificate);

        std::fs::remove_dir_all(&folder).unwrap();
        assert!(run_for("192.0.2.7").unwrap_err().to_string().contains("restore that folder"));
        assert!(!folder.try_exists().unwrap());
    }
}
