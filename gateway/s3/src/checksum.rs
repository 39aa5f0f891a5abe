//! Checksums that clients send with content, and get back with it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use crc_fast::{CrcAlgorithm, checksum_combine};
use http::HeaderMap;
use s3s::checksum::ChecksumHasher;
use s3s::dto::ChecksumType;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result, s3_error};
use crate::headers::header_text;

/// A checksum's algorithm, by the name that S3 has for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum Algorithm {
    /// CRC-32 as in gzip.
    Crc32,
    /// CRC-32C.
    Crc32c,
    /// CRC-64/NVME.
    Crc64Nvme,
    /// SHA-1.
    Sha1,
    /// SHA-256.
    Sha256,
}

/// All algorithms in their order, with their names and the headers of their values.
const ALGORITHMS: [(Algorithm, &str, &str); 5] = [
    (Algorithm::Crc32, "CRC32", "x-amz-checksum-crc32"),
    (Algorithm::Crc32c, "CRC32C", "x-amz-checksum-crc32c"),
    (Algorithm::Crc64Nvme, "CRC64NVME", "x-amz-checksum-crc64nvme"),
    (Algorithm::Sha1, "SHA1", "x-amz-checksum-sha1"),
    (Algorithm::Sha256, "SHA256", "x-amz-checksum-sha256"),
];

impl Algorithm {
    /// Returns the name that S3 has for it.
    pub fn name(self) -> &'static str {
        ALGORITHMS[self as usize].1
    }

    /// Returns the algorithm of the checksum that a client announces or sends in the headers of a request.
    pub fn of_request(headers: &HeaderMap) -> Result<Option<Algorithm>> {
        let has = |name: &str, value: &str| {
            headers.get_all(name).iter().any(|sent| sent.as_bytes().eq_ignore_ascii_case(value.as_bytes()))
        };
        let mut sent = ALGORITHMS
            .iter()
            .filter(|(.., header)| headers.contains_key(*header) || has("x-amz-trailer", header));
        let named = ALGORITHMS.iter().find(|(_, name, _)| {
            has("x-amz-sdk-checksum-algorithm", name) || has("x-amz-checksum-algorithm", name)
        });
        match (sent.next().or(named), sent.next()) {
            (first, None) => Ok(first.map(|(algorithm, ..)| *algorithm)),
            _ => Err(s3_error!(InvalidRequest, "A request has one x-amz-checksum- header or trailer.")),
        }
    }

    /// Returns the value that the headers or trailers of a request have for it.
    pub fn value_in(self, headers: &HeaderMap) -> Option<String> {
        header_text(headers, ALGORITHMS[self as usize].2)
    }

    /// Returns the error for content with another checksum than the client's.
    pub fn mismatch(self) -> Error {
        s3_error!(BadDigest, "The {} you specified did not match the calculated checksum.", self.name())
    }

    /// Refuses a composite checksum that S3 does not define.
    pub fn check_type(self, composite: bool) -> Result<()> {
        match self {
            Algorithm::Crc64Nvme if composite => {
                Err(s3_error!(InvalidRequest, "A CRC64NVME has the type FULL_OBJECT."))
            }
            _ => Ok(()),
        }
    }

    /// Begins to compute a checksum.
    pub fn hasher(self) -> ChecksumHasher {
        let mut hasher = ChecksumHasher::default();
        match self {
            Algorithm::Crc32 => hasher.crc32 = Some(Default::default()),
            Algorithm::Crc32c => hasher.crc32c = Some(Default::default()),
            Algorithm::Crc64Nvme => hasher.crc64nvme = Some(Default::default()),
            Algorithm::Sha1 => hasher.sha1 = Some(Default::default()),
            Algorithm::Sha256 => hasher.sha256 = Some(Default::default()),
        }
        hasher
    }

    /// Returns the checksum that its hasher has computed.
    pub fn finish(self, hasher: ChecksumHasher) -> StoredChecksum {
        let all = hasher.finalize();
        let crc = all.checksum_crc32.or(all.checksum_crc32c).or(all.checksum_crc64nvme);
        let value = crc.or(all.checksum_sha1).or(all.checksum_sha256).unwrap_or_default();
        StoredChecksum { algorithm: self, value, composite: false }
    }

    /// Returns the parameters of a CRC; hashes cannot be combined.
    pub fn crc(self) -> Option<(CrcAlgorithm, usize)> {
        match self {
            Algorithm::Crc32 => Some((CrcAlgorithm::Crc32IsoHdlc, 4)),
            Algorithm::Crc32c => Some((CrcAlgorithm::Crc32Iscsi, 4)),
            Algorithm::Crc64Nvme => Some((CrcAlgorithm::Crc64Nvme, 8)),
            Algorithm::Sha1 | Algorithm::Sha256 => None,
        }
    }
}

/// The checksum of an object.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredChecksum {
    /// Its algorithm.
    pub algorithm: Algorithm,
    /// The value in Base64. That of a composite one is followed by the number of parts.
    pub value: String,
    /// Whether it is one of the parts' checksums, and not of the whole object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub composite: bool,
}

/// Returns the checksum of an object from those of its parts, each with its length. `None`: a part has another one.
pub fn of_parts(
    algorithm: Algorithm,
    composite: bool,
    parts: &[(Option<&StoredChecksum>, u64)],
) -> Option<StoredChecksum> {
    let own = |(checksum, length): &(Option<&StoredChecksum>, u64)| {
        let checksum = checksum.filter(|checksum| checksum.algorithm == algorithm)?;
        Some((BASE64.decode(&checksum.value).ok()?, *length))
    };
    let values: Vec<_> = parts.iter().map(own).collect::<Option<_>>()?;
    if composite {
        let mut hasher = algorithm.hasher();
        values.iter().for_each(|(value, _)| hasher.update(value));
        let value = format!("{}-{}", algorithm.finish(hasher).value, parts.len());
        return Some(StoredChecksum { algorithm, value, composite });
    }
    let (crc, width) = algorithm.crc()?;
    let number = |bytes: &[u8]| bytes.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    let whole = values.iter().map(|(value, length)| (number(value), *length)).reduce(
        |(left, before), (right, length)| (checksum_combine(crc, left, right, length), before + length),
    );
    let bytes = whole?.0.to_be_bytes();
    Some(StoredChecksum { algorithm, value: BASE64.encode(&bytes[8 - width..]), composite })
}

/// Sets the field of an output that is for this checksum.
macro_rules! set_checksum {
    ($output:expr, $checksum:expr) => {
        if let Some(checksum) = $checksum {
            let value = Some(checksum.value.clone());
            match checksum.algorithm {
                $crate::checksum::Algorithm::Crc32 => $output.checksum_crc32 = value,
                $crate::checksum::Algorithm::Crc32c => $output.checksum_crc32c = value,
                $crate::checksum::Algorithm::Crc64Nvme => $output.checksum_crc64nvme = value,
                $crate::checksum::Algorithm::Sha1 => $output.checksum_sha1 = value,
                $crate::checksum::Algorithm::Sha256 => $output.checksum_sha256 = value,
            }
        }
    };
}
pub(crate) use set_checksum;

/// Returns the name of a checksum's type.
pub fn type_of(checksum: &StoredChecksum) -> ChecksumType {
    let name = if checksum.composite { ChecksumType::COMPOSITE } else { ChecksumType::FULL_OBJECT };
    ChecksumType::from_static(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checksum(algorithm: Algorithm, bytes: &[u8]) -> StoredChecksum {
        let mut hasher = algorithm.hasher();
        hasher.update(bytes);
        algorithm.finish(hasher)
    }

    #[test]
    fn checksums_have_the_values_that_clients_send() {
        let value = |algorithm| checksum(algorithm, b"123456789").value;
        assert_eq!(value(Algorithm::Crc32), "y/Q5Jg==");
        assert_eq!(value(Algorithm::Crc32c), "4waSgw==");
        assert_eq!(value(Algorithm::Crc64Nvme), "rosUhgp5mIg=");
    }

    #[test]
    fn parts_make_the_checksum_of_the_whole() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let parts =
                [&b"1234"[..], b"56", b"789"].map(|part| (checksum(algorithm, part), part.len() as u64));
            let parts: Vec<_> = parts.iter().map(|(checksum, length)| (Some(checksum), *length)).collect();
            assert_eq!(of_parts(algorithm, false, &parts), Some(checksum(algorithm, b"123456789")));
        }
        let sha = checksum(Algorithm::Sha256, b"a");
        let composite = of_parts(Algorithm::Sha256, true, &[(Some(&sha), 1), (Some(&sha), 1)]).unwrap();
        assert!(composite.value.ends_with("=-2") && composite.composite, "{composite:?}");
        assert_eq!(of_parts(Algorithm::Sha256, false, &[(Some(&sha), 1)]), None, "hashes cannot be combined");
        assert_eq!(of_parts(Algorithm::Crc32, true, &[(Some(&sha), 1)]), None, "another algorithm");
        assert_eq!(of_parts(Algorithm::Crc32, true, &[(None, 1)]), None);
    }

    #[test]
    fn the_request_names_its_checksum() {
        let of = |name: &'static str, value: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(name, value.parse().unwrap());
            Algorithm::of_request(&headers).unwrap()
        };
        assert_eq!(of("x-amz-checksum-sha256", "x"), Some(Algorithm::Sha256));
        assert_eq!(of("x-amz-trailer", "x-amz-checksum-crc32"), Some(Algorithm::Crc32));
        assert_eq!(of("x-amz-sdk-checksum-algorithm", "CRC32C"), Some(Algorithm::Crc32c));
        assert_eq!(of("content-md5", "x"), None);
    }
}
