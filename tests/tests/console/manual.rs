//! The manual's site, as the console serves it. `tests/console/manual.js` has the browser's steps.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result, ensure};
use ledgermq_tests::cluster::claim_ports;
use ledgermq_tests::program;
use tempfile::TempDir;

use super::browser;
use super::visitor::{Response, request};
use crate::house::has_anchor;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

fn released_links() -> Vec<&'static str> {
    include_str!("../../data/released-manual-links.txt").lines().filter(|line| !line.starts_with('#')).collect()
}

/// The program in a folder like the tarball's, running as a console whose cluster is down.
struct Installation {
    prefix: TempDir,
    console: Child,
    url: String,
}

impl Installation {
    fn start() -> Result<Installation> {
        let (prefix, (unused_port, _claim)) = (tempfile::tempdir()?, claim_ports()?);
        let installed = prefix.path().join("bin/ledgermq");
        // A symbolic link would not do, because the program looks beside its real file.
        program::run(Command::new("install").arg("-D").arg(program::ledgermq()?).arg(&installed))?;
        let mut command = program::tied(&installed)?;
        command.args(["console", "--listen", "127.0.0.1:0", "-n", &format!("127.0.0.1:{unused_port}")]);
        let (mut console, mut line) = (command.stdout(Stdio::piped()).spawn()?, String::new());
        BufReader::new(console.stdout.take().unwrap()).read_line(&mut line)?;
        let url = line.trim().strip_prefix("console at ").context(line.clone())?.to_owned();
        Ok(Installation { prefix, console, url })
    }

    fn site(&self) -> PathBuf {
        self.prefix.path().join("share/doc/ledgermq/html")
    }

    fn get(&self, path: &str, headers: &[&str]) -> Result<Response> {
        let options = headers.iter().flat_map(|header| ["--header", header]).chain(["--path-as-is"]);
        request(&format!("{}{path}", self.url), &Vec::from_iter(options))
    }
}

impl Drop for Installation {
    fn drop(&mut self) {
        let _ = self.console.kill();
        let _ = self.console.wait();
    }
}

fn header<'a>(response: &'a Response, name: &str) -> &'a str {
    response.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
}

#[test]
fn the_links_of_released_alerts_and_errors_lead_to_the_markdown() -> Result<()> {
    for link in released_links() {
        let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
        let page = std::fs::read_to_string(Path::new(ROOT).join(path)).context(link)?;
        ensure!(anchor.is_empty() || has_anchor(&page, anchor), "a release names {link}: keep that heading");
    }
    Ok(())
}

#[test]
fn the_console_serves_the_installed_site_and_nothing_else() -> Result<()> {
    let installation = Installation::start()?;
    let site = installation.site();
    if Path::new("/usr/share/doc/ledgermq/html").try_exists()? {
        println!("this machine has the package's manual, so the page about a missing one is not checked");
    } else {
        for (language, title) in [("en", "The manual is not installed"), ("zh", "手册未安装")] {
            let Response { status, body, .. } =
                installation.get("/manual/", &[&format!("accept-language: {language}")])?;
            let facts = [title, "-manual.tar.gz", site.to_str().unwrap()];
            assert!(status == 404 && facts.iter().all(|fact| body.contains(fact)), "{status} {body}");
        }
    }

    std::fs::create_dir_all(site.join("zh"))?;
    let secret = site.with_file_name("secret.txt");
    std::fs::write(&secret, "beside the site")?;
    for (file, text) in [("index.html", "start"), ("zh/index.html", "首页"), ("a.svg", "<svg/>")] {
        std::fs::write(site.join(file), text)?;
    }
    for (path, text) in [("/manual/", "start"), ("/manual/zh/", "首页"), ("/manual/index.html?q=1", "start")] {
        assert_eq!(installation.get(path, &[])?.body, text);
    }
    let outside = ["../secret.txt", "%2e%2e/secret.txt", "zh/..%2f..%2fsecret.txt", secret.to_str().unwrap()];
    for path in outside.into_iter().chain(["gone.html", "index.html/more", "%00", "%ff", &"a".repeat(300)]) {
        let response = installation.get(&format!("/manual/{path}"), &[])?;
        assert!(response.status == 404 && response.body.contains("no such page"), "{path}: {}", response.head);
    }

    let proxy = ["x-forwarded-prefix: /mq"];
    for folder in ["/manual", "/manual/zh"] {
        assert_eq!(header(&installation.get(folder, &[])?, "location"), format!("{folder}/"));
        assert_eq!(header(&installation.get(folder, &proxy)?, "location"), format!("/mq{folder}/"));
    }
    assert_eq!(installation.get("/manual/zh/", &proxy)?.body, "首页");
    assert_eq!(header(&installation.get("/manual/zh/", &[])?, "cache-control"), "max-age=300");
    assert!(installation.get("/sign-in", &proxy)?.body.contains("href=\"/mq/manual/\""));

    let policy = |path| anyhow::Ok(header(&installation.get(path, &[])?, "content-security-policy").to_owned());
    let (own, page, drawing) = (policy("/sign-in")?, policy("/manual/")?, policy("/manual/a.svg")?);
    assert!([&own, &page, &drawing].iter().all(|policy| policy.starts_with("default-src 'none';")));
    assert!(!own.contains("unsafe") && !own.contains("data:"), "{own}");
    assert!(!page.contains("unsafe") && !page.contains("connect-src"), "{page}");
    assert!(!drawing.contains("script-src") && drawing.contains("sandbox"), "{drawing}");
    Ok(())
}

/// A reader must find the right page in both languages, and must meet no dead link.
#[test]
#[ignore = "drill: builds the site"]
fn a_browser_searches_the_site_and_follows_its_links() -> Result<()> {
    let installation = Installation::start()?;
    let mut build = Command::new(Path::new(ROOT).join("scripts/site.sh"));
    // With `--strict`, a warning would hide what the browser finds.
    let built = program::words(&program::run(build.arg("--out").arg(installation.site()))?);
    let mut node = browser("manual.js", &installation.url)?;
    let status = node.env("SITE", installation.site()).env("RELEASED_LINKS", released_links().join(" ")).status()?;
    ensure!(!built.contains("WARNING") && !built.contains("ERROR"), "scripts/site.sh has warned:\n{built}");
    ensure!(status.success(), "a step of the browser has failed");
    Ok(())
}
