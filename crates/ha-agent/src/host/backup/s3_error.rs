//! Formatting of S3 errors without leaking secrets. Does no I/O.
//!
//! An S3 error response may contain the access key and data signed with the secret key, so only its status and error code are reported.
//! The client exposes responses only as text (object_store 0.14, `client/retry.rs`).

use std::error::Error;

use object_store::client::HttpError;

use crate::error::chain;

/// The text that precedes a response's status and body in the client's error message.
const STATUS: &str = "status code: ";
/// The text that precedes the body of an error response that came with a success status.
const RESPONSE: &str = "error response: ";
/// The maximum length of a reported status or error code. No HTTP status has a longer name.
const MAX_CODE_LENGTH: usize = 48;

/// Formats an error of the S3 client, omitting the response body.
pub(super) fn describe(error: &(dyn Error + 'static)) -> String {
    let mut at = Some(error);
    while let Some(error) = at {
        if error.is::<HttpError>() {
            return chain(error);
        }
        at = error.source();
    }
    answer(&error.to_string())
}

/// Returns true if the server says that it does not support the request.
pub(super) fn is_not_implemented(error: &object_store::Error) -> bool {
    has_status(error, "501")
        || has_status(error, "405")
        || code(&error.to_string()) == Some("NotImplemented")
}

/// Returns true if the server rejects the form of the request, as some do for a header that they do not know.
pub(super) fn is_rejected(error: &object_store::Error) -> bool {
    is_not_implemented(error) || has_status(error, "400")
}

fn has_status(error: &object_store::Error, status: &str) -> bool {
    error.to_string().split_once(STATUS).is_some_and(|(_, rest)| rest.starts_with(status))
}

/// Returns true if a "not found" error means that the object is missing, rather than the bucket or the caller's account.
pub(super) fn is_absent(error: &dyn Error) -> bool {
    code(&error.to_string()).is_none_or(|it| it == "NoSuchKey")
}

fn answer(text: &str) -> String {
    let code = code(text).map(|it| format!(", {it}")).unwrap_or_default();
    if let Some((_, rest)) = text.split_once(STATUS) {
        let is_part = |it: &char| it.is_ascii_alphanumeric() || *it == ' ';
        let status: String = rest.chars().take_while(is_part).take(MAX_CODE_LENGTH).collect();
        return format!("the service answered with status {}{code}", status.trim_end());
    }
    if text.contains(RESPONSE) {
        return format!("the service answered with an error{code}");
    }
    // Cut the message off where an XML body would begin.
    text.split('<').next().unwrap_or_default().trim_end().to_owned()
}

/// Extracts the S3 error code from the XML of a response.
fn code(text: &str) -> Option<&str> {
    let code = text.split_once("<Code>")?.1.split_once("</Code>")?.0;
    let is_word = !code.is_empty() && code.bytes().all(|it| it.is_ascii_alphanumeric());
    (is_word && code.len() <= MAX_CODE_LENGTH).then_some(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_status_and_code() {
        let body = "<?xml version=\"1.0\"?><Error><Code>InvalidAccessKeyId</Code><Message>hunter2</Message>\
                    <AWSAccessKeyId>hunter2</AWSAccessKeyId></Error>";
        let before = "Error performing PUT https://s3.example/b/x in 3ms - Server returned";
        let check = |text: &str, expected: &str| assert_eq!(answer(text), expected, "{text}");
        check(
            &format!("{before} non-2xx status code: 403 Forbidden: {body}"),
            "the service answered with status 403 Forbidden, InvalidAccessKeyId",
        );
        check(
            &format!("{before} error response: {body}"),
            "the service answered with an error, InvalidAccessKeyId",
        );
        for body in ["", "hunter2", "<Code>", "<Code>hunter 2</Code>", "<Code></Code>"] {
            let text = format!("{before} non-2xx status code: 502 Bad Gateway: {body}");
            check(&text, "the service answered with status 502 Bad Gateway");
        }
        check("no such thing: <Key>hunter2</Key>", "no such thing:");
    }
}
