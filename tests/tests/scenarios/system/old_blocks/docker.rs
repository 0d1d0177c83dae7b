//! The same in containers.

use super::{
    after_drains, after_lost_disks, after_lost_disks_with_an_archive, after_stops, site::Site,
};

#[tokio::test(flavor = "multi_thread")]
async fn history_returns_from_the_volumes_of_stopped_containers() -> anyhow::Result<()> {
    after_stops(Site::containers(false).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_outlives_drained_containers() -> anyhow::Result<()> {
    after_drains(Site::containers(false).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_destroyed_volumes_returns_from_the_archive() -> anyhow::Result<()> {
    after_lost_disks_with_an_archive(Site::containers(true).await?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn history_of_destroyed_volumes_fails_the_check() -> anyhow::Result<()> {
    after_lost_disks(Site::containers(false).await?).await
}
