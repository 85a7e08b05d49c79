//! A program that has rustls with its default provider, `aws-lc-rs`, and adds the client. Its
//! arguments are a name server, a CA's file, a user and a password.

use std::time::Duration;

use ledgermq_client::{Client, ClientConfig, Tls};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // This call panics if the client has turned on a second provider.
    let _own = rustls::ClientConfig::builder();

    let [_, namesrv, ca, user, password] = &Vec::from_iter(std::env::args())[..] else { panic!("four arguments") };
    let tls = Tls::trusting_with(rustls::crypto::aws_lc_rs::default_provider(), std::fs::read(ca)?)?;
    let client = Client::new(ClientConfig::new([namesrv]).with_user(user, password).with_tls(tls))?;
    client.ping(Duration::from_secs(60)).await?;
    Ok(())
}
