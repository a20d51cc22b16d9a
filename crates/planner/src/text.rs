//! A macro for validated string types, and parsers for release numbers and networks.

use ipnet::IpNet;

/// Defines string types that hold their text unchanged after validating it. Each entry consists of the documentation, the type's name,
/// the error variant for invalid text, and the predicate.
macro_rules! texts {
    ($error:ident: $($(#[$doc:meta])* $name:ident else $variant:ident if $is_fine:expr;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(String);

        impl $name {
            /// Returns the text as it was parsed.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = $error;

            fn from_str(text: &str) -> Result<Self, $error> {
                let is_fine: fn(&str) -> bool = $is_fine;
                if is_fine(text) { Ok(Self(text.to_owned())) } else { Err($error::$variant) }
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.0)
            }
        }
    )*};
}
pub(super) use texts;

/// Parses a release number such as `3.6.16`. Rejects leading zeros, signs and suffixes.
pub(super) fn release(text: &str) -> Option<(u16, u16, u16)> {
    let number = |it: &str| -> Option<u16> {
        let number: u16 = it.parse().ok()?;
        (number.to_string() == it).then_some(number)
    };
    let mut parts = text.split('.');
    let mut next = || parts.next().and_then(number);
    let found = (next()?, next()?, next()?);
    parts.next().is_none().then_some(found)
}

/// Parses an address with a prefix length other than 0, such as `10.0.0.1/24`. Rejects leading zeros, which the parser of `ipnet`
/// accepts: Kubernetes refuses `010.0.0.0/8`, and other programs read it as octal.
pub(super) fn network(text: &str) -> Option<IpNet> {
    let (address, length) = text.split_once('/').filter(|it| !it.1.starts_with(['0', '+']))?;
    IpNet::new(address.parse().ok()?, length.parse().ok()?).ok()
}
