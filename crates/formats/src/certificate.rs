//! The signing of a certificate with a CA.

use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{
    CertificateParams, Error, Issuer, KeyIdMethod, KeyPair, PublicKeyData, SigningKey as _,
};
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_certificate;

/// The position of the issuer's name among the fields of a version 3 certificate (RFC 5280, section 4.1).
const ISSUER: usize = 3;

/// Signs a certificate for `key` with the CA whose certificate is `ca`, in DER. Returns it in PEM.
///
/// Clients compare the issuer's name with the CA's subject byte by byte. rcgen cannot write a name that repeats a field, as those of
/// Active Directory do, so the name is copied into its result, which is then signed again.
///
/// # Errors
/// The CA's certificate is malformed, or the key cannot sign.
pub fn sign(
    params: &CertificateParams,
    key: &impl PublicKeyData,
    ca: &[u8],
    ca_key: &KeyPair,
) -> Result<String, Error> {
    let (_, ca) = parse_x509_certificate(ca).map_err(|_| Error::CouldNotParseCertificate)?;
    let mut issuer = CertificateParams::default();
    for extension in ca.extensions() {
        if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
            issuer.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
        }
    }
    let draft = params.signed_by(key, &Issuer::new(issuer, ca_key))?;
    let [content, algorithm, _] =
        fields(draft.der())?.try_into().map_err(|_| Error::CouldNotParseCertificate)?;
    let mut content = fields(&content)?;
    content[ISSUER] = ca.subject().as_raw().to_vec();
    let content = sequence(&content);
    let signature = ca_key.sign(&content)?;
    let signature =
        yasna::construct_der(|it| it.write_bitvec_bytes(&signature, 8 * signature.len()));
    let block = Pem::new("CERTIFICATE", sequence(&[content, algorithm, signature]));
    Ok(pem::encode_config(&block, EncodeConfig::new().set_line_ending(LineEnding::LF)))
}

/// Splits a DER sequence into its encoded fields.
#[expect(
    clippy::redundant_closure_for_method_calls,
    reason = "the method alone has too few lifetimes"
)]
fn fields(der: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    yasna::parse_der(der, |reader| reader.collect_sequence_of(|field| field.read_der()))
        .map_err(|_| Error::CouldNotParseCertificate)
}

fn sequence(fields: &[Vec<u8>]) -> Vec<u8> {
    yasna::construct_der(|writer| {
        writer.write_sequence(|writer| {
            for field in fields {
                writer.next().write_der(field);
            }
        });
    })
}
