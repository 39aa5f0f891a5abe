//! The first bytes of a connection.

/// Length of a greeting in bytes.
pub const LENGTH: usize = 7;
/// The version of the protocol that this server and all clients since Hadoop 2 speak.
pub const VERSION: u8 = 9;
/// The byte for a connection without authentication.
const NO_AUTH: u8 = 0;
/// The byte for a connection that begins with SASL.
const SASL: u8 = 0xdf;

/// What the first bytes say.
#[derive(Debug, PartialEq, Eq)]
pub enum Greeting {
    /// Calls follow, maybe after messages of SASL.
    Rpc,
    /// A browser or an HTTP client has the wrong port.
    Http,
    /// A client of another version.
    Version(u8),
    /// A client with an unknown authentication.
    Auth(u8),
    /// Something else.
    Unknown,
}

/// Reads a greeting: `hrpc`, the version, the service class (which means nothing here) and the authentication.
pub fn parse(bytes: &[u8; LENGTH]) -> Greeting {
    match bytes {
        [b'h', b'r', b'p', b'c', VERSION, _, NO_AUTH | SASL] => Greeting::Rpc,
        [b'h', b'r', b'p', b'c', VERSION, _, auth] => Greeting::Auth(*auth),
        [b'h', b'r', b'p', b'c', version, ..] => Greeting::Version(*version),
        [b'G', b'E', b'T', b' ', ..] => Greeting::Http,
        _ => Greeting::Unknown,
    }
}

/// The answer to a GET request.
pub const HTTP_ANSWER: &[u8] = b"HTTP/1.1 404 Not Found\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n\
    This is the RPC port of an HDFS gateway, for fs.defaultFS=hdfs://HOST:PORT. WebHDFS has another port.\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_bytes_tell_clients_apart() {
        assert_eq!(parse(b"hrpc\x09\x00\x00"), Greeting::Rpc);
        assert_eq!(parse(b"hrpc\x09\x07\xdf"), Greeting::Rpc);
        assert_eq!(parse(b"hrpc\x09\x00\x50"), Greeting::Auth(0x50));
        assert_eq!(parse(b"hrpc\x07\x00\x00"), Greeting::Version(7));
        assert_eq!(parse(b"GET /fs"), Greeting::Http);
        assert_eq!(parse(b"\x16\x03\x01\x02\x00\x01\x00"), Greeting::Unknown);
    }
}
