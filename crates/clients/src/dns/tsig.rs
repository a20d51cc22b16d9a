//! Signing and verification of DNS messages (TSIG, RFC 8945). Pure: the current time is an argument.
//!
//! The implementation in hickory is not used, because it lacks SHA-1 and MD5 and does not say why it rejects an answer.

use hickory_proto::ProtoError;
use hickory_proto::op::Message;
use hickory_proto::rr::rdata::TSIG;
use hickory_proto::rr::rdata::tsig::{make_tsig_record, message_tbs, signed_bitmessage_to_buf};

use super::Key;

/// Maximum clock skew between client and server, in seconds (RFC 8945, section 10).
const FUDGE: u16 = 300;

/// Signs a message. Returns the encoded message and its MAC, which is needed to verify the answer.
///
/// # Errors
/// The message is too long.
pub(super) fn sign(
    message: &mut Message,
    key: &Key,
    now: u64,
) -> Result<(Vec<u8>, Vec<u8>), ProtoError> {
    let algorithm = key.algorithm.in_messages();
    let tsig = TSIG::new(algorithm, now, FUDGE, Vec::new(), message.id, None, Vec::new());
    let signed = message_tbs(message, &tsig, &key.name)?;
    let mac = key.sign(&signed).map_err(|_| "the key cannot be used")?;
    message.set_signature(Box::new(make_tsig_record(key.name.clone(), tsig.set_mac(mac.clone()))));
    Ok((message.to_vec()?, mac))
}

/// Returns true if `bytes` was signed with `key` as the answer to the request whose MAC is `request`.
pub(super) fn is_signed(bytes: &[u8], key: &Key, request: &[u8]) -> bool {
    // Check this first: `signed_bitmessage_to_buf` asserts that its input is a valid message whose last record is the signature.
    if !Message::from_vec(bytes).is_ok_and(|it| it.signature().is_some()) {
        return false;
    }
    let Ok((signed, record)) = signed_bitmessage_to_buf(bytes, Some(request), true) else {
        return false;
    };
    let tsig = &record.data;
    let is_of_key = record.name.eq_ignore_root(&key.name)
        && tsig.algorithm.to_name().eq_ignore_root(&key.algorithm.in_messages().to_name());
    is_of_key && key.verifies(&signed, &tsig.mac)
}

/// Returns true if the signing time is within the allowed clock skew of `now`.
pub(super) fn is_fresh(tsig: &TSIG, now: u64) -> bool {
    tsig.time.abs_diff(now) <= u64::from(tsig.fudge.min(FUDGE))
}
