//! The futures of the library can be given to `tokio::spawn`.

use cairn_client::{Admin, FileSystem, Result};

fn spawn(files: FileSystem, admin: Admin) -> tokio::task::JoinHandle<Result<()>> {
    tokio::spawn(async move {
        files.create_dir_all("/d").await?;
        files.write_atomic("/d/f", "text").await?;
        files.open("/d/f").await?.read_at(0, 4).await?;
        files.read_dir("/d").await?.next_entry().await?;
        files.remove_dir_all("/d").await?;
        admin.status().await?;
        files.close().await
    })
}
