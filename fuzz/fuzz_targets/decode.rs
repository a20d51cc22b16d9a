//! Fuzz target for all value decoders. The input is a type in JSON, a newline, and the bytes to decode.
//!
//! Every decoded value must be encodable, and decoding and encoding the result again must give the same bytes.
#![no_main]

use libfuzzer_sys::fuzz_target;
use tfplugin::proto::tfplugin6::DynamicValue;
use tfplugin::types::Type;
use tfplugin::value::Datum;
use tfplugin::wire::{decode, decode_state, encode};

fuzz_target!(|input: &[u8]| {
    let end = input.iter().position(|it| *it == b'\n').unwrap_or(input.len());
    let (json, rest) = input.split_at(end);
    // Falls back to the dynamic type, which accepts any value.
    let ty = Type::from_json(json).unwrap_or(Type::Dynamic);
    let bytes = rest.get(1..).unwrap_or_default().to_vec();
    let msgpack = DynamicValue { msgpack: bytes.clone().into(), ..DynamicValue::default() };
    let json = DynamicValue { json: bytes.clone().into(), ..DynamicValue::default() };
    for value in [msgpack, json] {
        if let Ok(datum) = decode(Some(&value), &ty) {
            assert_round_trip(&datum, &ty);
        }
    }
    if let Ok(state) = serde_json::from_slice(&bytes)
        && let Ok(datum) = decode_state(&state, &ty)
    {
        assert_round_trip(&datum, &ty);
    }
    if let Ok(ty) = Type::from_json(&bytes) {
        assert_eq!(Type::from_json(&ty.to_json()).ok(), Some(ty));
    }
});

/// Asserts that the encoding is stable. Compares bytes instead of values, because the encoder omits refinements that are too long.
fn assert_round_trip(datum: &Datum, ty: &Type) {
    let encoded = encode(datum, ty).expect("a decoded value must be encodable");
    let decoded = decode(Some(&encoded), ty).expect("an encoded value must be decodable");
    assert_eq!(encode(&decoded, ty).as_ref(), Ok(&encoded));
}
