//! The reader of all PEM text that users supply.

use pem::{EncodeConfig, LineEnding, Pem};

const BEGIN: &str = "-----BEGIN";

/// Splits a text into its PEM blocks, of which a malformed one is `None`. Comments, indentation, empty lines and line endings have no
/// effect, and blocks need no line break between them.
pub(super) fn blocks(text: &str) -> Vec<Option<Pem>> {
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|it| !it.is_empty());
    let text = lines.collect::<Vec<_>>().join("\n");
    // The library ends without an error at a block that is cut off, so it gets one block at a time.
    text.split(BEGIN).skip(1).map(|rest| pem::parse(format!("{BEGIN}{rest}")).ok()).collect()
}

pub(super) fn encode(block: &Pem) -> String {
    pem::encode_config(block, EncodeConfig::new().set_line_ending(LineEnding::LF))
}

/// Returns the PEM blocks of a text in their standard form, without comments and malformed blocks.
pub fn standard_pem(text: &str) -> String {
    blocks(text).iter().flatten().map(encode).collect()
}
