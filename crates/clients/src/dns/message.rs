//! Construction of DNS queries and updates, and parsing of answers. Pure, except for the random ID of each message.

use hickory_proto::op::{Edns, Message, OpCode, Query, ResponseCode, UpdateMessage as _};
use hickory_proto::rr::{DNSClass, Name, RData, Record, RecordType};

/// Maximum size of a UDP message that avoids IP fragmentation (DNS flag day 2020).
pub(super) const MAX_BY_UDP: u16 = 1232;

/// A DNS query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// Fully qualified name.
    pub name: Name,
    /// The type of the records.
    pub ty: RecordType,
}

/// Changes to one zone that are applied atomically, and only if all prerequisites hold (RFC 2136).
#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// The name of the zone.
    pub zone: Name,
    /// Conditions that must hold.
    pub prerequisites: Vec<Prerequisite>,
    /// Changes, applied in this order. With no changes, the update only tests the prerequisites.
    pub changes: Vec<Change>,
}

/// A condition for an update (RFC 2136, section 2.4).
#[derive(Clone, Debug, PartialEq)]
pub enum Prerequisite {
    /// There are no records of this name and type.
    Absent(Name, RecordType),
    /// There are no records of this name at all.
    Unused(Name),
    /// The name has exactly these records of their type. All of them must have the same type.
    Exactly(Name, Vec<RData>),
}

/// One change (RFC 2136, section 2.5).
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// Remove the records of this name and type.
    Remove(Name, RecordType),
    /// Add a record with this TTL in seconds.
    Add(Name, u32, RData),
}

/// A server's answer to a query.
#[derive(Clone, Debug, PartialEq)]
pub struct Answer {
    /// True if the server is authoritative for the zone.
    pub is_authoritative: bool,
    /// CNAME target of the queried name. Always `None` for a query of type CNAME.
    pub alias: Option<Name>,
    /// Lowest TTL of the records, in seconds.
    pub ttl: Option<u32>,
    /// Records of the queried type, after following all aliases.
    pub data: Vec<RData>,
}

impl Question {
    /// Builds the query message. `is_recursive` allows the server to ask other servers.
    pub(super) fn message(&self, is_recursive: bool) -> Message {
        let mut message = Message::query();
        message.metadata.recursion_desired = is_recursive;
        message.add_query(Query::query(self.name.clone(), self.ty));
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_BY_UDP);
        message.set_edns(edns);
        message
    }
}

impl Update {
    pub(super) fn message(&self) -> Message {
        let mut message = Message::query();
        message.metadata.op_code = OpCode::Update;
        message.add_zone(Query::query(self.zone.clone(), RecordType::SOA));
        for prerequisite in &self.prerequisites {
            match prerequisite {
                Prerequisite::Absent(name, ty) => {
                    message.add_pre_requisite(bare(name, *ty, DNSClass::NONE));
                }
                Prerequisite::Unused(name) => {
                    message.add_pre_requisite(bare(name, RecordType::ANY, DNSClass::NONE));
                }
                Prerequisite::Exactly(name, data) => message.add_pre_requisites(
                    data.iter().map(|it| Record::from_rdata(name.clone(), 0, it.clone())),
                ),
            }
        }
        message.add_updates(self.changes.iter().map(|change| match change {
            Change::Remove(name, ty) => bare(name, *ty, DNSClass::ANY),
            Change::Add(name, ttl, data) => Record::from_rdata(name.clone(), *ttl, data.clone()),
        }));
        message
    }
}

/// Builds a record without data. In an update, the class determines its meaning.
fn bare(name: &Name, ty: RecordType, class: DNSClass) -> Record {
    let mut record = Record::update0(name.clone(), 0, ty);
    record.dns_class = class;
    record
}

impl Answer {
    pub(super) fn read(message: &Message, question: &Question) -> Self {
        let of = |ty| message.answers.iter().filter(move |it| it.record_type() == ty);
        let alias = of(RecordType::CNAME)
            .filter(|it| question.ty != RecordType::CNAME && it.name == question.name)
            .find_map(|it| match &it.data {
                RData::CNAME(target) => Some(target.0.clone()),
                _ => None,
            });
        Self {
            is_authoritative: message.metadata.authoritative,
            alias,
            ttl: of(question.ty).map(|it| it.ttl).min(),
            data: of(question.ty).map(|it| it.data.clone()).collect(),
        }
    }
}

/// Returns true if the response code is a result of the operation, and false if it reports a failure to perform it.
pub(super) fn is_answer(op_code: OpCode, code: ResponseCode) -> bool {
    match code {
        ResponseCode::NoError | ResponseCode::NXDomain => true,
        ResponseCode::YXDomain | ResponseCode::YXRRSet | ResponseCode::NXRRSet => {
            op_code == OpCode::Update
        }
        _ => false,
    }
}
