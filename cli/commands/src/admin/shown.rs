//! Formats messages as tables and as JSON.

use clap::ValueEnum;
use ledgermq_admin::moment;
use ledgermq_client::{FoundMessage, ReceivedMessage};
use serde_json::{Value, json};

use crate::terminal::{Spare, say, say_body, show_narrow, show_table};

/// Maximum number of characters of a body shown in a table.
const PREVIEW_CHARS: usize = 60;

/// Output format of a message body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum BodyAs {
    /// Show the body as UTF-8 text, with invalid bytes replaced
    Text,
    /// Show the body as hexadecimal digits
    Hex,
    /// Omit the message body
    None,
}

impl BodyAs {
    /// Returns the decompressed and formatted body, or `None` if bodies are omitted.
    fn body(self, message: &ReceivedMessage) -> Option<String> {
        let body = match message.body() {
            Ok(body) => body,
            Err(error) => return Some(format!("<{error}>")),
        };
        match self {
            BodyAs::Text => Some(String::from_utf8_lossy(&body).into_owned()),
            BodyAs::Hex => Some(body.iter().map(|byte| format!("{byte:02x}")).collect()),
            BodyAs::None => None,
        }
    }
}

/// Returns a message as JSON.
pub(super) fn entry(found: &FoundMessage, body: BodyAs) -> Value {
    let FoundMessage { broker_name, message } = found;
    let properties: serde_json::Map<String, Value> =
        message.properties().map(|(name, value)| (name.to_owned(), json!(value))).collect();
    json!({
        "topic": message.topic(),
        "broker_name": broker_name,
        "queue": message.queue_id(),
        "queue_offset": message.queue_offset(),
        "id": message.id(),
        "offset_id": message.offset_id(),
        "tag": message.tag(),
        "keys": message.keys().collect::<Vec<_>>(),
        "born_at_ms": message.born_timestamp_ms(),
        "born_host": message.born_host(),
        "stored_at_ms": message.store_timestamp_ms(),
        "store_host": message.store_host(),
        "tries": message.reconsume_times(),
        "properties": properties,
        "body": body.body(message),
    })
}

/// Prints a table with one row per message.
pub(super) fn list(messages: &[FoundMessage], body: BodyAs) {
    let row = |found: &FoundMessage| {
        let message = &found.message;
        let text = body.body(message).unwrap_or_default();
        let mut preview: String = text.chars().take(PREVIEW_CHARS).collect();
        if preview.len() < text.len() {
            preview.push('…');
        }
        vec![
            found.broker_name.clone(),
            message.queue_id().to_string(),
            message.queue_offset().to_string(),
            moment::written(message.store_timestamp_ms()),
            message.id().into_owned(),
            message.tag().unwrap_or("-").to_owned(),
            message.keys().collect::<Vec<_>>().join(" "),
            // Escape line breaks, so that each message stays on one line.
            preview.escape_debug().to_string(),
        ]
    };
    let heading = ["BROKER", "QUEUE", "OFFSET", "STORED", "ID", "TAG", "KEYS", "BODY"];
    let spare = Spare { columns: &["KEYS", "TAG", "STORED", "BROKER", "QUEUE", "OFFSET"], text: true };
    show_narrow(&heading, &messages.iter().map(row).collect::<Vec<_>>(), spare);
}

/// Prints all fields and properties of one message.
pub(super) fn details(found: &FoundMessage, body: BodyAs) {
    let FoundMessage { broker_name, message } = found;
    let line = |name: &str, value: String| vec![name.to_owned(), value];
    let mut rows = vec![
        line("id", message.id().into_owned()),
        line("offset id", message.offset_id()),
        line("topic", message.topic().to_owned()),
        line("queue", format!("{} of {broker_name}, offset {}", message.queue_id(), message.queue_offset())),
        line("born", format!("{} at {}", moment::written(message.born_timestamp_ms()), message.born_host())),
        line("stored", format!("{} at {}", moment::written(message.store_timestamp_ms()), message.store_host())),
        line("tries", message.reconsume_times().to_string()),
    ];
    let mut properties: Vec<_> = message.properties().collect();
    properties.sort_unstable();
    rows.extend(properties.into_iter().map(|(name, value)| line(name, value.escape_debug().to_string())));
    show_table(&["WHAT", "VALUE"], &rows);
    if let Some(body) = body.body(message) {
        say("");
        say_body(&body);
    }
}
