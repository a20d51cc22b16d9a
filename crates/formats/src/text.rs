//! Decoding of text files that users write or download, whichever system or editor saved them.

/// Decodes UTF-8, or UTF-16 with a byte order mark as PowerShell writes it. Removes the byte order mark, and turns the line
/// endings of classic Mac OS into line feeds. Returns `None` for any other encoding.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        let (units, _) = rest.as_chunks::<2>();
        char::decode_utf16(units.iter().map(|it| unit(*it))).collect::<Result<String, _>>().ok()
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => {
            let rest = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            str::from_utf8(rest).ok().map(str::to_owned)
        }
    }?;
    Some(if text.contains('\n') { text } else { text.replace('\r', "\n") })
}

/// Decodes like [`decode`], and also accepts legacy encodings such as Latin-1: bytes that are not UTF-8 become
/// [`char::REPLACEMENT_CHARACTER`]. Returns `None` for binary data, which is recognised by a NUL character.
pub fn decode_lossy(bytes: &[u8]) -> Option<String> {
    let text = decode(bytes).or_else(|| decode(String::from_utf8_lossy(bytes).as_bytes()))?;
    (!text.contains('\0')).then_some(text)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn decodes_marked_text() {
        let utf16 = |mark: &[u8], unit: fn(u16) -> [u8; 2]| {
            let units: Vec<_> = "Host ä\n".encode_utf16().flat_map(unit).collect();
            [mark, &units].concat()
        };
        for bytes in [
            b"Host \xc3\xa4\n".to_vec(),
            b"\xef\xbb\xbfHost \xc3\xa4\n".to_vec(),
            utf16(b"\xff\xfe", u16::to_le_bytes),
            utf16(b"\xfe\xff", u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).as_deref(), Some("Host ä\n"), "{bytes:?}");
            assert_eq!(decode_lossy(&bytes), decode(&bytes), "{bytes:?}");
        }
        assert_eq!(decode(b"\x30\x82\x01\x0a\xff"), None);
        assert_eq!(decode(b"a\rb\r").as_deref(), Some("a\nb\n"));
        assert_eq!(decode(b""), Some(String::new()));
    }

    #[test]
    fn replaces_bytes_of_legacy_encodings() {
        for bytes in [&b"# B\xfcro\na"[..], b"# B\xfcro\ra", b"\xef\xbb\xbf# B\xfcro\na"] {
            assert_eq!(decode_lossy(bytes).as_deref(), Some("# B\u{fffd}ro\na"), "{bytes:?}");
        }
        assert_eq!(decode_lossy(b"\x1f\x8b\x08\x00"), None);
    }

    proptest! {
        #[test]
        fn keeps_lines_around_any_comment(comment in prop::collection::vec(0x20..=0xff_u8, 0..16)) {
            let text = decode_lossy(&[&b"a\n#"[..], &comment, b"\nb\n"].concat()).unwrap();
            prop_assert!(text.starts_with("a\n#") && text.ends_with("\nb\n"));
        }
    }
}
