//! The beginning of a segment of etcd's write-ahead log, which names the member and its cluster (`server/storage/wal`).

use prost::Message as _;

/// The number of bytes at the beginning of a segment that suffice for [`Owner::parse`].
pub const HEAD_BYTES: u64 = 256;
/// The type of the record that follows the checksum at the beginning of each segment.
const METADATA: i64 = 1;

/// The member that has written a log (`etcdserverpb.Metadata`).
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Owner {
    /// The member ID.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The cluster ID.
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// A record of the log (`walpb.Record`), without its checksum.
#[derive(Clone, PartialEq, Eq, prost::Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(bytes = "vec", tag = "3")]
    data: Vec<u8>,
}

impl Owner {
    /// Reads the owner from the beginning of a segment. Returns `None` if the bytes are anything else.
    pub fn parse(head: &[u8]) -> Option<Self> {
        let (_, rest) = record(head)?;
        let (second, _) = record(rest).filter(|it| it.0.kind == METADATA)?;
        Self::decode(&second.data[..]).ok().filter(|it| it.member != 0 && it.cluster != 0)
    }

    /// Returns the beginning of a segment that this member has written, for tests.
    #[cfg(any(test, feature = "testing"))]
    pub fn sample(self) -> Vec<u8> {
        let records = [(4, Vec::new()), (METADATA, self.encode_to_vec())];
        let records = records.map(|(kind, data)| Record { kind, data }.encode_to_vec());
        records.iter().flat_map(|it| [&(it.len() as u64).to_le_bytes()[..], it].concat()).collect()
    }
}

/// Splits off the first record. Its frame has the length in the lower 7 bytes, and the length of the padding in the highest byte.
fn record(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (frame, rest) = bytes.split_first_chunk::<8>()?;
    let length = usize::try_from(u64::from_le_bytes(*frame) << 8 >> 8).ok()?;
    let (record, rest) = rest.split_at_checked(length)?;
    Some((Record::decode(record).ok()?, rest.get(usize::from(frame[7] & 7)..)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The beginning of the log of etcd 3.6.16 with its default settings.
    const REAL: &[u8] = b"\x04\x00\x00\x00\x00\x00\x00\x84\x08\x04\x10\x00\x00\x00\x00\x00\x20\x00\x00\x00\x00\x00\x00\x00\x08\x01\x10\xbb\
        \x81\xc7\xfc\x05\x1a\x16\x08\xcd\xd2\x91\x8b\xd2\xb8\x81\xcf\x8e\x01\x10\xb2\x98\xea\xf1\x94\x83\x86\xfc\xcd\x01";

    #[test]
    fn reads_real_segment() {
        let owner = Owner { member: 0x8e9e_05c5_2164_694d, cluster: 0xcdf8_1819_4e3a_8c32 };
        assert_eq!(Owner::parse(REAL), Some(owner));
        assert_eq!(Owner::parse(&owner.sample()), Some(owner));
    }

    #[test]
    fn finds_no_owner_in_other_bytes() {
        for length in 0..REAL.len() {
            assert_eq!(Owner::parse(&REAL[..length]), None, "{length}");
        }
        for byte in [0, b'a', 0xff] {
            assert_eq!(Owner::parse(&[byte; 256]), None);
        }
    }
}
