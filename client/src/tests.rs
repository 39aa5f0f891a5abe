//! The conversions to and from the engine.

use std::io;

use cairn_proto::fs as wire;

use crate::convert::Convert;
use crate::{Config, Error, ErrorCode};

#[test]
fn buffers_are_moved() {
    let content = vec![7_u8; 4096];
    let address = content.as_ptr();
    let read: crate::Result<Vec<u8>> = cairn_proto::Result::<_>::Ok(content).convert();
    assert!(read.is_ok_and(|read| read.as_ptr() == address));
}

#[test]
fn every_error_of_the_engine_keeps_its_text_and_number() {
    for &code in cairn_proto::ErrorCode::ALL {
        let (number, original) = (code as u32, code.because("/file"));
        let error: Error = original.clone().convert();
        assert!(error.to_string().starts_with(&original.to_string()), "{error}");
        assert!(error.code as u32 == number || error.detail.contains(&number.to_string()), "{error}");
    }
}

#[test]
fn an_io_error_contains_the_public_error() {
    let error: io::Error = io::Error::from(cairn_proto::ErrorCode::NoSpace.because("/file")).convert();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    assert_eq!(error.downcast::<Error>().unwrap(), ErrorCode::NoSpace.because("/file"));
}

#[test]
fn settings_reach_the_engine_and_the_others_keep_their_defaults() {
    let converted: cairn_engine::Config = Config { lanes: 7, leases: true, ..Config::default() }.convert();
    let expected = cairn_engine::Config { lanes: 7, leases: true, ..Default::default() };
    assert_eq!(format!("{converted:?}"), format!("{expected:?}"));
}

#[test]
fn metadata_keeps_the_whole_policy() {
    let policy: crate::StoragePolicy = "3x@ssd+hdd,1m:ec-4+2@hdd".parse().unwrap();
    let attr = wire::Attr { replication: 3, tiering: policy.engine.tiering(), ..Default::default() };
    let metadata: crate::Metadata = cairn_engine::Metadata::from(&attr).convert();
    assert_eq!(metadata.storage_policy(), policy);

    let (after, aged) = policy.aging().unwrap();
    assert_eq!([policy.first_class().unwrap(), policy.class().unwrap()], ["ssd", "hdd"]);
    assert_eq!((after.as_secs(), aged.to_string().as_str()), (60, "ec-4+2@hdd"));
}
