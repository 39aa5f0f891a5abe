//! A program with the items that 77ca5ea has added.
use cairn_client::{Config, ErrorCode, FileSystem, Protection, Result, StoragePolicy, User};

pub(crate) async fn run(address: String) -> Result<()> {
    let config = Config { namenodes: vec![address], ..Config::default() };
    let files = FileSystem::connect(config, &User::root()).await?;
    files.create_dir_all("/whole/below").await?;
    files.write("/whole/below/f", "content").await?;

    let policy: StoragePolicy = "2x,30d:1x".parse()?;
    files.set_storage_policy_all("/whole", policy).await?;
    for path in ["/whole", "/whole/below", "/whole/below/f"] {
        assert_eq!(files.metadata(path).await?.storage_policy(), policy, "{path}");
    }

    let refused = files.set_storage_policy_all("/absent", Protection::Replicas(1).into()).await;
    assert!(refused.is_err_and(|error| error.code == ErrorCode::NotFound));
    files.close().await
}
