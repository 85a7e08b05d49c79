//! The sets of brokers that tests start Apache RocketMQ with, and their configs.

use std::path::Path;

use serde_json::json;

use crate::user::User;

/// Distance between the ports of two servers. A broker also listens two ports below its own. It
/// replicates on the next port, or with DLedger on the one after that.
const PORT_STEP: u16 = 5;

/// The brokers of a RocketMQ cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    /// One master.
    Single,
    /// A synchronous master with one slave. Only for release 4, because the class `NoReplicas`
    /// turns this replication off in release 5.
    MasterAndSlave,
    /// Three members that elect their master with DLedger.
    Dledger,
    /// The masters of `broker-a` and `broker-b`.
    TwoNames,
}

impl Shape {
    /// Returns the broker names.
    pub fn names(self) -> &'static [&'static str] {
        if self == Shape::TwoNames { &["broker-a", "broker-b"] } else { &["broker-a"] }
    }

    /// Returns each broker's port, and the config lines of its role.
    pub(super) fn brokers(self, namesrv_port: u16) -> Vec<(u16, String)> {
        let ports = [1, 2, 3].map(|n| namesrv_port + n * PORT_STEP);
        let member = |name: &str, role: &str| format!("brokerName={name}\n{role}\n");
        let roles = match self {
            Shape::Single | Shape::TwoNames => self.names().iter().map(|name| member(name, "brokerId=0")).collect(),
            Shape::MasterAndSlave => {
                vec![member("broker-a", "brokerRole=SYNC_MASTER"), member("broker-a", "brokerRole=SLAVE\nbrokerId=1")]
            }
            Shape::Dledger => {
                let peers = [0, 1, 2].map(|n| format!("n{n}-127.0.0.1:{}", ports[n] + 2)).join(";");
                let group = format!("enableDLegerCommitLog=true\ndLegerGroup=broker-a\ndLegerPeers={peers}");
                (0..3).map(|n| member("broker-a", &format!("{group}\ndLegerSelfId=n{n}"))).collect()
            }
        };
        ports.into_iter().zip::<Vec<String>>(roles).collect()
    }
}

/// Returns the config lines of every broker: the defaults, with SQL92 filters and recall enabled,
/// smaller log files, and transaction checks after a few seconds instead of 30 s. With even earlier
/// checks, the broker would also check finished transactions, because it takes up to 3 s to record
/// their end.
pub(super) fn shared_config(namesrv: &str, home: &Path, super_user: Option<&User>) -> String {
    let acl = super_user.map(|user| {
        format!(
            "authenticationEnabled=true\nauthenticationMetadataProvider=\
             org.apache.rocketmq.auth.authentication.provider.LocalAuthenticationMetadataProvider\n\
             authorizationEnabled=true\nauthorizationMetadataProvider=\
             org.apache.rocketmq.auth.authorization.provider.LocalAuthorizationMetadataProvider\n\
             initAuthenticationUser={}\n",
            json!({"username": user.name, "password": user.password})
        )
    });
    format!(
        "brokerClusterName=DefaultCluster\nbrokerIP1=127.0.0.1\nbrokerIP2=127.0.0.1\nnamesrvAddr={namesrv}\n\
         storePathRootDir={store}\nstorePathCommitLog={store}/commitlog\nmappedFileSizeCommitLog=67108864\n\
         enablePropertyFilter=true\nrecallMessageEnable=true\ntransactionCheckInterval=2000\n{}",
        acl.unwrap_or_default(),
        store = home.join("store").display(),
    )
}
