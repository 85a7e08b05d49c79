//! Passes a recall on to the other Raft groups of its topic, where a repeated send may have left a
//! copy. The recalls of both protocols come here, because the gateway knows all Raft groups.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ledgermq_broker::handler::send::recall;
use ledgermq_broker::handler::send::recall::{Copies, Elsewhere, Recalled};
use ledgermq_broker::namesrv::routes::Route;
use ledgermq_protocol::remoting::command::RemotingCommand;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::gateway::Gateway;
use super::local_group::LocalGroup;

/// Time for which a Raft group is asked. It covers an election, and ends before the clients'
/// default timeout of 3 s.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before a Raft group is asked again.
const ASK_PAUSE: Duration = Duration::from_millis(50);

/// Lets the recall handler of `group` reach `gateway`. It does not keep the gateway alive.
pub(super) fn serve_for(gateway: &Arc<Gateway>, group: &LocalGroup) {
    let (gateway, forwarder) = (Arc::downgrade(gateway), group.dispatch.forwarder());
    forwarder.other_groups.get_or_init(|| Arc::new(move |recalled| Box::pin(ask_all(gateway.upgrade(), recalled))));
}

async fn ask_all(gateway: Option<Arc<Gateway>>, recalled: Arc<Recalled>) -> Elsewhere {
    // The gateway is gone only while the node stops.
    let Some(gateway) = gateway else { return vec![("the other Raft groups".to_owned(), None)] };
    let mut names = groups_with(&gateway, &recalled.handle.topic).await;
    names.remove(&recalled.handle.broker_name);
    let mut asked = JoinSet::new();
    for name in names {
        let (gateway, recalled) = (Arc::clone(&gateway), Arc::clone(&recalled));
        asked.spawn(async move {
            let copies = timeout(ASK_TIMEOUT, ask_until_answered(&gateway, &name, &recalled)).await.ok();
            (name, copies)
        });
    }
    let mut answers = asked.join_all().await;
    answers.sort();
    answers
}

/// Returns the names of the Raft groups that have a topic, including those that are down.
async fn groups_with(gateway: &Gateway, topic: &str) -> BTreeSet<String> {
    let having = gateway.local_groups().filter(|group| group.replica().tables().topic(topic).is_some());
    let mut names: BTreeSet<String> = having.map(|group| group.name().to_owned()).collect();
    let route = gateway.topics.fresh_route(topic).await.unwrap_or_default();
    names.extend(route.groups.iter().chain(&route.unlisted).map(|group| group.name.clone()));
    // The route omits a Raft group whose members have never responded to this node.
    if !route.is_complete
        && let Route::Found(listed) = gateway.node.routes.of(topic).await
    {
        let own = listed.broker_datas.into_iter().filter(|group| group.cluster == gateway.node.cluster);
        names.extend(own.map(|group| group.broker_name));
    }
    names
}

async fn ask_until_answered(gateway: &Gateway, name: &str, recalled: &Arc<Recalled>) -> Copies {
    loop {
        if let Some(copies) = ask(gateway, name, recalled).await.as_ref().and_then(Copies::of_response) {
            return copies;
        }
        sleep(ASK_PAUSE).await;
    }
}

async fn ask(gateway: &Gateway, name: &str, recalled: &Arc<Recalled>) -> Option<RemotingCommand> {
    let request = recalled.request_for(name);
    match gateway.group(name) {
        Some(local) if local.replica().takes_requests() => {
            let answer = recall::for_other_group(local.replica(), recalled).await;
            Some(answer.unwrap_or_else(|refusal| RemotingCommand::response_to(&request, refusal.code)))
        }
        Some(local) => local.links().link(local.replica().role().leader?)?.ask(request).await.ok(),
        None => gateway.remote.ask(name, request).await.ok(),
    }
}
