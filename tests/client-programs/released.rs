//! A program for release 0.2.0 that relies on the features which the client turns on in rustls and
//! tokio. Its arguments are a name server, a CA's file, a user and a password.

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Tls, rustls};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // This call panics unless exactly one provider is on.
    let _own = rustls::ClientConfig::builder_with_protocol_versions(&[&rustls::version::TLS12]);
    let _unused = (rustls::crypto::ring::default_provider(), tokio::signal::ctrl_c, tokio::process::Command::new("a"));

    let [_, namesrv, ca, user, password] = &Vec::from_iter(std::env::args())[..] else { panic!("four arguments") };
    let tls = Tls::trusting(tokio::fs::read(ca).await?)?;
    let client = Client::new(ClientConfig::new([namesrv]).with_user(user, password).with_tls(tls))?;
    client.ping(Duration::from_secs(60)).await?;
    Ok(())
}
