//! Words a message for its receiver. Names and errors come from users and containers, so they are escaped for each.

use base64::{Engine, engine::general_purpose::STANDARD};
use hoist_proto::{
    clock::Timestamp,
    spec::{MessageKind, OutgoingMessage, Topic},
    unit::format_duration,
};
use serde::Serialize;

const MAX_TITLE_CHARS: usize = 200;
const MAX_TEXT_CHARS: usize = 2000;
/// The bytes that fit into an encoded word of a mail's header, and into a line of its body.
const MAIL_LINE_BYTES: usize = 45;

/// The body of a request in the format `json`.
#[derive(Debug, Serialize)]
pub(super) struct WordedMessage<'a> {
    id: &'a str,
    pub(super) kind: MessageKind,
    topic: Topic,
    subject: &'a str,
    state: &'a str,
    title: String,
    text: String,
    since: Timestamp,
    at: Timestamp,
}

impl<'a> WordedMessage<'a> {
    pub(super) fn new(message: &'a OutgoingMessage) -> Self {
        let notice = &message.notice;
        let (prefix, text) = match message.kind {
            MessageKind::Resolved => {
                let seconds = message.at.duration_since(notice.since).unsigned_abs().as_secs();
                ("Resolved: ", format!("It has lasted {}.", format_duration(std::time::Duration::from_secs(seconds))))
            }
            MessageKind::Problem | MessageKind::Event => ("", notice.detail.clone()),
        };
        let title = format!("{prefix}{} {}", notice.subject, notice.state);
        Self {
            id: &message.id,
            kind: message.kind,
            topic: notice.topic,
            subject: &notice.subject,
            state: &notice.state,
            title: title.replace(char::is_control, " ").chars().take(MAX_TITLE_CHARS).collect(),
            text: text.chars().filter(|c| !c.is_control() || *c == '\n').take(MAX_TEXT_CHARS).collect(),
            since: notice.since,
            at: message.at,
        }
    }

    /// Returns the title and the text.
    pub(super) fn plain(&self) -> String {
        format!("{}\n{}", self.title, self.text).trim_end().to_owned()
    }

    pub(super) fn slack(&self) -> serde_json::Value {
        // Slack reads mentions and links in angle brackets even without markup.
        let text = self.plain().replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
        serde_json::json!({ "text": text, "mrkdwn": false, "unfurl_links": false })
    }

    /// Returns a mail for `sendmail`. The recipient must have been checked.
    pub(super) fn mail(&self, to: &str) -> String {
        let subject = format!("[hoist] {}", self.title);
        let subject = if subject.is_ascii() && !subject.contains("=?") { subject } else { encoded_words(&subject) };
        let body = self.plain() + "\n";
        let (encoding, body) = if body.is_ascii() && body.lines().all(|line| line.len() < 900) {
            ("7bit", body)
        } else {
            ("base64", body.as_bytes().chunks(MAIL_LINE_BYTES).map(|line| STANDARD.encode(line) + "\n").collect())
        };
        format!(
            "To: {to}\nSubject: {subject}\nAuto-Submitted: auto-generated\nMIME-Version: 1.0\n\
             Content-Type: text/plain; charset=utf-8\nContent-Transfer-Encoding: {encoding}\n\n{body}"
        )
    }
}

/// Encodes the value of a header (RFC 2047).
fn encoded_words(text: &str) -> String {
    let chars: Vec<char> = text.chars().collect();
    let words = chars
        .chunks(MAIL_LINE_BYTES / 4)
        .map(|word| format!("=?UTF-8?B?{}?=", STANDARD.encode(String::from_iter(word))));
    words.collect::<Vec<_>>().join("\n ")
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{Notice, Recipient};

    use super::*;

    fn message(subject: &str, detail: &str) -> OutgoingMessage {
        let (subject, detail, since) = (subject.to_owned(), detail.to_owned(), Timestamp::UNIX_EPOCH);
        let notice = Notice { topic: Topic::Job, subject, state: "has failed".into(), detail, since };
        OutgoingMessage::new(Recipient::Channel("ops".into()), MessageKind::Event, notice, since)
    }

    #[test]
    fn text_from_users_adds_no_header_and_no_mention() {
        let message = message("job\r\nBcc: eve", "<!channel> & \u{1b}[31m*red*");
        let worded = WordedMessage::new(&message);
        assert_eq!(worded.slack()["text"], "job  Bcc: eve has failed\n&lt;!channel&gt; &amp; [31m*red*");
        let mail = worded.mail("ann");
        assert!(mail.starts_with("To: ann\nSubject: [hoist] job  Bcc: eve has failed\nAuto-Submitted"), "{mail}");
    }

    #[test]
    fn mail_with_other_letters_is_encoded() {
        let message = message("job ä", "größer");
        let mail = WordedMessage::new(&message).mail("ann");
        assert!(mail.is_ascii() && mail.contains("Subject: =?UTF-8?B?W2hvaXN0XSBqb2I=?=\n =?"), "{mail}");
        let body = mail.split_once("base64\n\n").unwrap().1.replace('\n', "");
        assert_eq!(STANDARD.decode(body).unwrap(), "job ä has failed\ngrößer\n".as_bytes());
    }
}
