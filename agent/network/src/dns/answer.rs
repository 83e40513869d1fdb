//! Decides how to answer a query, without side effects.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, MessageType, OpCode, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, PTR};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

use super::directory::{DnsDirectory, DnsLookup};

/// The TTL of DNS records. It is short, so that clients that cache answers soon notice that a container has moved.
const RECORD_TTL_SECS: u32 = 5;
const DNS_HEADER_BYTES: usize = 12;

/// How to handle a query.
#[derive(Debug)]
pub(super) enum QueryAction {
    Answer(Message),
    /// Forward the query unchanged to another name server. The message is the response if no server answers.
    Forward(Message),
    /// The message is not a valid query.
    Ignore,
}

pub(super) fn decide(directory: &DnsDirectory, container: &str, query: &[u8]) -> QueryAction {
    let message = match Message::from_vec(query) {
        Ok(message) => message,
        Err(_) if query.len() >= DNS_HEADER_BYTES && query[2] & 0x80 == 0 => {
            let id = u16::from_be_bytes([query[0], query[1]]);
            return QueryAction::Answer(Message::error_msg(id, OpCode::Query, ResponseCode::FormErr));
        }
        Err(_) => return QueryAction::Ignore,
    };
    if message.metadata.message_type != MessageType::Query {
        return QueryAction::Ignore;
    }
    let mut answer = response(&message);
    if message.metadata.op_code != OpCode::Query {
        answer.metadata.response_code = ResponseCode::NotImp;
        return QueryAction::Answer(answer);
    }
    let [question] = message.queries.as_slice() else {
        answer.metadata.response_code = ResponseCode::FormErr;
        return QueryAction::Answer(answer);
    };
    let name = question.name();
    if question.query_class() != DNSClass::IN {
        return QueryAction::Forward(answer);
    }
    if question.query_type() == RecordType::PTR {
        let holder = reverse_address(name).and_then(|a| directory.reverse(container, a));
        return match holder.and_then(|h| Name::from_ascii(h + ".").ok()) {
            Some(holder) => {
                answer.metadata.authoritative = true;
                answer.add_answer(Record::from_rdata(name.clone(), RECORD_TTL_SECS, RData::PTR(PTR(holder))));
                QueryAction::Answer(answer)
            }
            None => QueryAction::Forward(answer),
        };
    }
    let text = name.to_ascii();
    let addresses =
        match directory.lookup(container, text.trim_end_matches('.'), question.query_type() == RecordType::AAAA) {
            DnsLookup::Unknown => return QueryAction::Forward(answer),
            DnsLookup::Known(addresses) => addresses,
        };
    answer.metadata.authoritative = true;
    // The name exists, but has no address of the requested type. The response "no such name" would make clients give up
    // on the other types as well.
    if matches!(question.query_type(), RecordType::A | RecordType::AAAA) {
        answer.add_answers(addresses.into_iter().map(|a| Record::from_rdata(name.clone(), RECORD_TTL_SECS, data(a))));
    }
    QueryAction::Answer(answer)
}

/// Encodes a response, truncated to the size that the client accepts for datagrams. Streams have no limit.
pub(super) fn encode(answer: &Message, limit: Option<u16>) -> Option<Vec<u8>> {
    let bytes = answer.to_vec().ok()?;
    match limit {
        Some(limit) if bytes.len() > usize::from(limit) => answer.truncate().to_vec().ok(),
        _ => Some(bytes),
    }
}

/// Returns the maximum size of a datagram to the sender of this query.
pub(super) fn datagram_limit(query: &Message) -> u16 {
    query.max_payload()
}

fn response(query: &Message) -> Message {
    let mut answer = Message::response(query.metadata.id, query.metadata.op_code);
    answer.metadata.recursion_desired = query.metadata.recursion_desired;
    answer.metadata.recursion_available = true;
    answer.add_queries(query.queries.iter().cloned());
    if let Some(asked) = &query.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(asked.max_payload().max(512));
        answer.set_edns(edns);
    }
    answer
}

fn data(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(a) => RData::A(A(a)),
        IpAddr::V6(a) => RData::AAAA(AAAA(a)),
    }
}

/// Returns the address for a name below `in-addr.arpa` or `ip6.arpa`, if the name is complete.
fn reverse_address(name: &Name) -> Option<IpAddr> {
    let net = name.parse_arpa_name().ok()?;
    (net.prefix_len() == net.max_prefix_len()).then(|| net.addr())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::DnsOptions;

    proptest::proptest! {
        #[test]
        fn arbitrary_queries_never_panic(bytes in proptest::collection::vec(proptest::num::u8::ANY, 0..300)) {
            decide(&DnsDirectory::new(DnsOptions::default()), "c", &bytes);
        }

        /// Generates a header for one question, and a question that may be truncated anywhere.
        #[test]
        fn malformed_questions_never_panic(question in proptest::collection::vec(proptest::num::u8::ANY, 0..300)) {
            let query = [&[1, 2, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &question].concat();
            match decide(&DnsDirectory::new(DnsOptions::default()), "c", &query) {
                QueryAction::Answer(message) | QueryAction::Forward(message) => {
                    let bytes = encode(&message, Some(512)).expect("every answer can be written");
                    assert_eq!(bytes[..2], [1, 2]);
                    assert!(bytes.len() <= 512 || bytes[2] & 0x02 != 0);
                }
                QueryAction::Ignore => {}
            }
        }
    }
}
