//! A program that sets and reads storage policies.
use std::time::Duration;

use cairn_client::{
    Config, Error, ErrorCode, FileSystem, OpenOptions, Protection, Result, StoragePolicy, User,
};

pub(crate) async fn run(address: String) -> Result<()> {
    let config = Config { namenodes: vec![address], ..Config::default() };
    let files = FileSystem::connect(config, &User::root()).await?;

    let policy: StoragePolicy = "2x,30d:1x".parse()?;
    files.create_dir("/aging").await?;
    files.set_storage_policy("/aging", policy).await?;
    assert_eq!(files.metadata("/aging").await?.storage_policy(), policy);

    let own = StoragePolicy::from(Protection::Replicas(1));
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).storage_policy(own);
    let file = options.open(&files, "/aging/own").await?;
    drop(file);
    assert_eq!(files.metadata("/aging/own").await?.storage_policy(), own);

    let refused = files.set_storage_policy("/aging", "1x@tape".parse()?).await;
    assert!(refused.is_err_and(|error| error.code == ErrorCode::Invalid));

    files.create_dir_all("/whole/below").await?;
    files.write("/whole/below/f", "content").await?;
    files.set_storage_policy_all("/whole", policy).await?;
    for path in ["/whole", "/whole/below", "/whole/below/f"] {
        assert_eq!(files.metadata(path).await?.storage_policy(), policy, "{path}");
    }

    let refused = files.set_storage_policy_all("/absent", Protection::Replicas(1).into()).await;
    assert!(refused.is_err_and(|error| error.code == ErrorCode::NotFound));

    parts_of_a_policy()?;
    files.close().await
}

fn parts_of_a_policy() -> std::result::Result<(), Error> {
    let policy: StoragePolicy = "3x@ssd+hdd,30d:ec-4+2@hdd".parse()?;
    let classes: [Option<String>; 2] = [policy.first_class(), policy.class()];
    assert_eq!(classes, [Some("ssd".to_owned()), Some("hdd".to_owned())]);
    assert_eq!(policy.protection(), Protection::Replicas(3));

    let (after, aged): (Duration, StoragePolicy) = policy.aging().expect("a second tier");
    assert_eq!(after.as_secs(), 30 * 86_400);
    assert_eq!(aged.to_string(), "ec-4+2@hdd");
    Ok(())
}

fn traits() {
    fn has<T: Copy + Default + Eq + std::fmt::Debug + Send + Sync + Unpin>() {}
    has::<StoragePolicy>();
}
