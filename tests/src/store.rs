//! A store for a test's cluster: a bucket of SeaweedFS, or a folder.
//!
//! ```text
//! let store = TestStore::start()?;
//! let cluster = Cluster::builder().options(&store.options(&[])).start()?;
//! ```

mod relay;
mod seaweed;

use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::Result;
use tempfile::TempDir;

use self::relay::{Flow, Relay};
use self::seaweed::Seaweed;
pub use self::seaweed::{BUCKET, KEY_ID, SECRET};
use crate::network::{self, CLIENTS};
use crate::site::Site;

/// An empty store, which ends with the test.
pub struct TestStore {
    /// The server of a bucket, and the relay by which the nodes reach it.
    server: Option<(Relay, Seaweed)>,
    /// The keys of the `[store]` table.
    keys: Vec<(&'static str, String)>,
    options: Vec<String>,
    dir: TempDir,
}

impl TestStore {
    /// Starts a bucket. Takes a folder instead if the test script could not install SeaweedFS.
    pub fn start() -> Result<TestStore> {
        if has_seaweedfs() { TestStore::bucket() } else { TestStore::folder() }
    }

    /// Like [`TestStore::start`], for the machines of a site.
    pub fn start_for(site: &Site) -> Result<TestStore> {
        if has_seaweedfs() { TestStore::bucket_for(site) } else { TestStore::folder() }
    }

    /// Starts a bucket. The test's name must contain `seaweedfs`, so that the script can skip it.
    pub fn bucket() -> Result<TestStore> {
        TestStore::bucket_at(Ipv4Addr::LOCALHOST)
    }

    /// Like [`TestStore::bucket`], for the machines of a site. The server runs on the clients'
    /// machine, so the site must exist first.
    pub fn bucket_for(_site: &Site) -> Result<TestStore> {
        TestStore::bucket_at(network::address(CLIENTS))
    }

    fn bucket_at(host: Ipv4Addr) -> Result<TestStore> {
        let dir = TempDir::with_prefix("ledgermq-store-")?;
        let server = Seaweed::start(dir.path())?;
        let relay = Relay::start(host, server.address())?;
        let keys = vec![
            ("url", format!("s3://{BUCKET}/test")),
            ("endpoint", format!("http://{}", relay.address())),
            ("access_key_id", KEY_ID.to_owned()),
            ("secret_access_key", SECRET.to_owned()),
        ];
        Ok(TestStore::new(Some((relay, server)), keys, dir))
    }

    /// Creates a folder, whose path is [`TestStore::url`].
    pub fn folder() -> Result<TestStore> {
        let dir = TempDir::with_prefix("ledgermq-store-")?;
        let folder = dir.path().join("mounted");
        std::fs::create_dir(&folder)?;
        Ok(TestStore::new(None, vec![("url", folder.display().to_string())], dir))
    }

    fn new(server: Option<(Relay, Seaweed)>, keys: Vec<(&'static str, String)>, dir: TempDir) -> TestStore {
        let option = |(key, value): &(&str, String)| match *key {
            "url" => format!("--store={value}"),
            _ => format!("--set=store.{key}={value}"),
        };
        TestStore { server, options: keys.iter().map(option).collect(), keys, dir }
    }

    /// Returns the value of the config key `store.url`.
    pub fn url(&self) -> &str {
        &self.keys[0].1
    }

    /// Returns the options of `ledgermq dev` that name this store, followed by `others`.
    pub fn options<'a>(&'a self, others: &[&'a str]) -> Vec<&'a str> {
        self.options.iter().map(String::as_str).chain(others.iter().copied()).collect()
    }

    /// Returns the `[store]` table of a node's config.
    pub fn table(&self) -> toml::Table {
        self.keys.iter().map(|(key, value)| ((*key).to_owned(), value.as_str().into())).collect()
    }

    /// Makes every request fail at once. A bucket closes its connections, and a folder becomes an
    /// empty mount point.
    pub fn cut_off(&self) -> Result<()> {
        self.set(Flow::Closed)
    }

    /// Like [`TestStore::cut_off`], but a bucket holds the requests until it is brought back.
    pub fn stall(&self) -> Result<()> {
        self.set(Flow::Stalled)
    }

    /// Ends the outage.
    pub fn bring_back(&self) -> Result<()> {
        self.set(Flow::Open)
    }

    fn set(&self, flow: Flow) -> Result<()> {
        if let Some((relay, _)) = &self.server {
            relay.set(flow);
            return Ok(());
        }
        let (mounted, away) = (PathBuf::from(self.url()), self.dir.path().join("away"));
        if flow == Flow::Open {
            std::fs::remove_dir_all(&mounted)?;
            return Ok(std::fs::rename(away, mounted)?);
        }
        std::fs::rename(&mounted, away)?;
        Ok(std::fs::create_dir_all(mounted)?)
    }
}

fn has_seaweedfs() -> bool {
    std::env::var_os("LEDGERMQ_TEST_NO_SEAWEEDFS").is_none()
}
