//! Golden vectors of Message bodies, in `golden_messages.txt`.

use super::golden::{check_body_in, sender};
use crate::Session;
use crate::types::NameHash;
use crate::wire::{
    Body, LatestRow, MessageBody, MessagePart, MissingRange, Origin, StreamPage, StreamRow,
};

const FIXTURE: &str = include_str!("golden_messages.txt");

fn check_body(name: &str, body: MessageBody) {
    check_body_in(FIXTURE, name, &sender(), &Body::Message(body));
}

fn origin() -> Origin {
    let hash = NameHash::of(&sender().name);
    Origin { hash, session: Session::from_u64(0x5152_5354_5556_5758) }
}

fn sent(version: u64) -> MessagePart {
    let data = [1, 2, 3].into();
    MessagePart {
        origin: origin(),
        number: 300,
        parts_before: 0,
        parts_after: 0,
        version,
        topic: "cache".to_owned(),
        data,
    }
}

#[test]
fn messages_and_answers() {
    check_body("message: new", MessageBody::New(vec![sent(0)]));
    check_body("message: repeated", MessageBody::Repeated(vec![sent(2)]));
    check_body("message: ack", MessageBody::Ack(vec![300, 7]));
    let missing = MissingRange { origin: origin(), first: 7, last: 300 };
    check_body("message: missing", MessageBody::Missing(vec![missing]));
}

#[test]
fn numbers_of_senders() {
    let Origin { session, .. } = origin();
    let row = StreamRow { name: sender().name, session, last: 300, first: 7, needed_for: 60 };
    let page = StreamPage { digest: 9, latest: 8, after: Some(7), is_last: true, rows: vec![row] };
    check_body("message: streams", MessageBody::Streams(page));
    check_body("message: compare", MessageBody::Compare { after: 7, age: Some(300) });
}

#[test]
fn latest_messages() {
    check_body("message: ask latest", MessageBody::RequestLatest);
    let row = LatestRow { from: sender().name, sent: sent(2) };
    check_body("message: latest", MessageBody::Latest(vec![row]));
}
