//! Completes the `acl allow` command at the end of a refusal. A server knows only the refused
//! request, so its command grants too little for the whole job, or the wrong action.

use ledgermq_admin::Error;
use ledgermq_client::{CallError, PullError, SendError};

use crate::action::Right;

const COMMAND: &str = "ledgermq admin acl allow ";

/// Makes the command in a refusal's text grant the job's `rights` on the refused resource.
pub fn complete_text(refusal: &mut String, rights: &[Right]) {
    if let Some(text) = completed(refusal, rights) {
        *refusal = text;
    }
}

/// Like [`complete_text`], for a failed call.
pub fn complete_call(error: &mut CallError, rights: &[Right]) {
    if let CallError::Refused { remark, .. } = error {
        complete_text(remark, rights);
    }
}

/// Like [`complete_text`], for a failed action.
pub fn complete(error: &mut Error, rights: &[Right]) {
    match error {
        Error::Refused { remark, .. } | Error::RefusedBy { remark, .. } => complete_text(remark, rights),
        Error::Call(call)
        | Error::Pull(PullError::Call(call))
        | Error::Send(SendError::Call(call))
        | Error::NotResent { source: SendError::Call(call), .. }
        | Error::OldMessagesUnknown { source: call, .. }
        | Error::PurgeStopped { source: call, .. } => complete_call(call, rights),
        _ => {}
    }
}

fn completed(refusal: &str, rights: &[Right]) -> Option<String> {
    let (reason, command) = refusal.split_once(COMMAND)?;
    let (command, alternative) = command.split_once("  #").unwrap_or((command, ""));
    let words = Vec::from_iter(command.split(' '));
    let [user, actions, resource, sources @ ..] = &words[..] else { return None };
    let name = resource.trim_matches('\'');
    let is_meant =
        |right: &&Right| right.resource.strip_suffix('*').map_or(right.resource == name, |it| name.starts_with(it));
    let needed = rights.iter().find(is_meant)?.actions;
    // The user's present actions come first, and must stay. The server's guess follows them, unless
    // the user lacks only an address. An alternative shows that the server has guessed.
    let mut actions = Vec::from_iter(actions.split(','));
    if sources.is_empty() || !alternative.is_empty() {
        actions.pop();
    }
    for action in needed.split(',') {
        if !actions.contains(&action) {
            actions.push(action);
        }
    }
    let sources = String::from_iter(sources.iter().flat_map(|word| [" ", word]));
    Some(format!("{reason}{COMMAND}{user} {} {resource}{sources}", actions.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_grants_the_job_and_keeps_the_present_entry() {
        let rights = [vec![Right::topic("Delete,Get", "T")], Right::of_administrator()].concat();
        for (suggested, wanted) in [
            ("Sub Topic:T  # or Pub, to send", "Delete,Get Topic:T"),
            ("Pub,Get,Delete Topic:T", "Pub,Get,Delete Topic:T"),
            ("Sub,List Topic:T", "Sub,Delete,Get Topic:T"),
            ("Sub Topic:T --from 10.0.0.1,10.0.0.2", "Sub,Delete,Get Topic:T --from 10.0.0.1,10.0.0.2"),
            ("Get,Sub Topic:T --from 10.0.0.1  # or Pub, to send", "Get,Delete Topic:T --from 10.0.0.1"),
            ("List Cluster:prod", "Update,Get Cluster:prod"),
            ("List Topic:T2", "List Topic:T2"),
        ] {
            let mut refusal = format!("No: {COMMAND}alice {suggested}");
            complete_text(&mut refusal, &rights);
            assert_eq!(refusal, format!("No: {COMMAND}alice {wanted}"));
        }
    }
}
