//! `conclaved dev` on the directory of an earlier start.

use anyhow::ensure;

use crate::cluster::Cluster;

#[tokio::test]
async fn a_cluster_whose_states_were_deleted_comes_up_with_its_secrets() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(directory.path()).await?;
    let body = r#"{"data": {"kept": "in the log"}}"#;
    ensure!(cluster.as_root(0, "PUT /v1/secret/data/app", body).await?.status == 200);
    let states: Vec<_> =
        cluster.ready.nodes.iter().map(|node| node.data_dir.join("state")).collect();
    drop(cluster);
    states.iter().try_for_each(std::fs::remove_dir_all)?;

    let cluster = Cluster::start(directory.path()).await?;
    let read = cluster.as_root(0, "GET /v1/secret/data/app", "").await?;
    ensure!(read.body.contains("in the log"), "{read:?}");
    Ok(())
}

#[tokio::test]
async fn a_node_that_was_sealed_on_purpose_comes_up_unsealed() -> anyhow::Result<()> {
    let directory = tempfile::tempdir()?;
    let cluster = Cluster::start(directory.path()).await?;
    ensure!(cluster.as_root(1, "PUT /v1/sys/seal", "").await?.status == 204);
    drop(cluster);

    let cluster = Cluster::start(directory.path()).await?;
    ensure!(cluster.as_root(1, "GET /v1/sys/mounts", "").await?.status == 200);
    Ok(())
}
