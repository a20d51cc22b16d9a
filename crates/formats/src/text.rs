//! Decoding of text files that users write or download, whichever system or editor saved them.

use std::borrow::Cow;

/// Decodes UTF-8, or UTF-16 with a byte order mark as PowerShell writes it, and removes the byte order mark. Invalid bytes, such as
/// the letters of Latin-1, become [`char::REPLACEMENT_CHARACTER`].
pub fn decode(content: &(impl AsRef<[u8]> + ?Sized)) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(content.as_ref()).0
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
            assert_eq!(decode(&bytes), "Host ä\n", "{bytes:?}");
        }
        assert_eq!(decode(b""), "");
    }

    #[test]
    fn replaces_bytes_of_legacy_encodings() {
        for bytes in [&b"# B\xfcro\na"[..], b"\xef\xbb\xbf# B\xfcro\na"] {
            assert_eq!(decode(bytes), "# B\u{fffd}ro\na", "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn keeps_lines_around_any_comment(comment in prop::collection::vec(0x20..=0xff_u8, 0..16)) {
            let bytes = [&b"a\n#"[..], &comment, b"\nb\n"].concat();
            let text = decode(&bytes);
            prop_assert!(text.starts_with("a\n#") && text.ends_with("\nb\n"));
        }
    }
}
