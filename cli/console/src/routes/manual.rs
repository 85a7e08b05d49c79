//! Serves the manual's site from the folder in which a package has installed it. The manual is
//! public, so it needs neither a sign-in nor the cluster.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{ACCEPT_RANGES, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, LOCATION};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect, Response};
use axum::routing::get;
use axum::{Extension, Router};
use maud::html;
use tower::ServiceExt;
use tower_http::services::ServeDir;

use super::call::Call;
use crate::visit::Shared;
use crate::widgets::text;
use crate::words::words;

const PATH: &str = "/manual";

/// The site's folder below the prefix of an installation, such as `/usr`.
const FOLDER: &str = "share/doc/ledgermq/html";

/// The theme's icons are `data:` addresses. No script of the manual may call the console's API.
const PAGE_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
                           form-action 'self'; frame-ancestors 'none'; base-uri 'none'";

/// A drawing has its styles inside.
const DRAWING_POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'; sandbox";

/// Each search would otherwise fetch the whole manual's text again.
const CACHING: &str = "max-age=300";

/// The folders that can hold the site. The first one that does counts.
#[derive(Clone)]
struct Folders(Arc<[PathBuf]>);

impl Folders {
    fn of(program: Option<&Path>) -> Folders {
        let own_prefix = program.and_then(Path::parent).and_then(Path::parent);
        let mut folders = Vec::from_iter(own_prefix.into_iter().chain([Path::new("/usr")]).map(|it| it.join(FOLDER)));
        folders.dedup();
        Folders(folders.into())
    }

    /// Looks at each request, so that a site that is installed later needs no restart.
    async fn installed(&self) -> Option<&Path> {
        for folder in self.0.iter() {
            if tokio::fs::try_exists(folder.join("index.html")).await.unwrap_or(false) {
                return Some(folder);
            }
        }
        None
    }
}

pub(super) fn router() -> Router<Arc<Shared>> {
    Router::new()
        // The site's links are relative, so its start page needs the final slash.
        .route(PATH, get(|| async { Redirect::to(&format!("{PATH}/")) }))
        .route(&format!("{PATH}/"), get(serve))
        .route(&format!("{PATH}/{{*file}}"), get(serve))
        .layer(Extension(Folders::of(std::env::current_exe().ok().as_deref())))
}

async fn serve(
    State(shared): State<Arc<Shared>>,
    Extension(folders): Extension<Folders>,
    request: Request,
) -> Response {
    let call = Call::new(shared, request.into_parts().0);
    let Some(folder) = folders.installed().await else { return not_installed(&call, &folders) };
    let inner = call.parts.uri.path().strip_prefix(PATH).and_then(|path| path.parse::<Uri>().ok());
    let Some(inner) = inner else { return call.refuse_unknown_path() };
    // The request loses its headers, because a prefix cannot be added to a range of a page.
    let mut request = Request::new(Body::empty());
    *request.uri_mut() = inner;
    let Ok(response) = ServeDir::new(folder).oneshot(request).await;
    // A name that is too long for the file system is an error of the server to `ServeDir`.
    if response.status().is_client_error() || response.status().is_server_error() {
        return call.refuse_unknown_path();
    }
    if let Some(inner) = response.headers().get(LOCATION).and_then(|inner| inner.to_str().ok()) {
        return Redirect::to(&format!("{PATH}{inner}")).into_response();
    }
    let mut response = response.map(Body::new);
    let headers = response.headers_mut();
    let kind = headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
    let policy = if kind == Some(b"image/svg+xml") { DRAWING_POLICY } else { PAGE_POLICY };
    if kind == Some(b"text/plain") {
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    }
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static(CACHING));
    headers.remove(ACCEPT_RANGES);
    response
}

fn not_installed(call: &Call, folders: &Folders) -> Response {
    let l = call.l;
    let version = env!("CARGO_PKG_VERSION");
    let remedy = words!(
        "The package, the tarball and the image include the manual. A release also has it as \
         ledgermq-{version}-manual.tar.gz. In the sources, the manual is the folder docs, and \
         scripts/site.sh --out FOLDER builds its site.",
        "安装包、压缩包和镜像都自带手册。发行版中还有单独的 ledgermq-{version}-manual.tar.gz。\
         在源码中，手册就是 docs 目录，可用 scripts/site.sh --out FOLDER 生成站点。"
    );
    let content = html! { section.card #no-manual {
        p { (text(l.of(&remedy))) }
        p { (l.t(
            "The console shows the site as soon as its index.html is in one of these folders:",
            "只要站点的 index.html 位于以下任一目录中，控制台就会显示手册：",
        )) }
        ul { @for folder in folders.0.iter() { li { code { (folder.display()) } } } }
    } };
    let page = call.frame(None).around(l.t("The manual is not installed", "手册未安装"), content);
    (StatusCode::NOT_FOUND, Html(page.0)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_site_beside_the_program_comes_first() {
        let of = |program: Option<&str>| Folders::of(program.map(Path::new)).0.to_vec();
        let [own, system] = ["/opt/mq/share/doc/ledgermq/html", "/usr/share/doc/ledgermq/html"].map(Path::new);
        assert_eq!(of(Some("/opt/mq/bin/ledgermq")), [own, system]);
        for program in [Some("/usr/bin/ledgermq"), Some("/ledgermq"), None] {
            assert_eq!(of(program), [system]);
        }
    }
}
