//! Text in PEM format, as editors and other tools leave it.

use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

/// Removes byte order marks, behind which the parser skips a section. Concatenated files have them in the middle.
pub fn without_bom(text: &[u8]) -> String {
    String::from_utf8_lossy(text).replace('\u{feff}', "")
}

/// Parses a private key. The error says what to do with the file.
pub fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, String> {
    if matches!(text, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err("the file is in UTF-16; save it as UTF-8".into());
    }
    let text = without_bom(text);
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| {
        if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
            "the key is encrypted; decrypt it with `openssl pkey -in FILE -out NEW_FILE`".to_owned()
        } else {
            format!("not in PEM format: {error}")
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_ignored() {
        let key = rcgen::KeyPair::generate().unwrap();
        let text = format!("\u{feff}{}", key.serialize_pem());
        assert_eq!(private_key(text.as_bytes()).unwrap().secret_der(), key.serialize_der());
    }

    #[test]
    fn the_cause_of_an_unreadable_key_is_named() {
        for (kind, header) in [("ENCRYPTED", ""), ("EC", "Proc-Type: 4,ENCRYPTED\n\n")] {
            let text = format!(
                "-----BEGIN {kind} PRIVATE KEY-----\n{header}AAAA\n-----END {kind} PRIVATE KEY-----\n"
            );
            assert!(private_key(text.as_bytes()).unwrap_err().contains("is encrypted"), "{kind}");
        }
        assert!(private_key(b"\xff\xfe-\0").unwrap_err().contains("UTF-16"));
        assert!(private_key(b"text").unwrap_err().contains("not in PEM format"));
    }
}
