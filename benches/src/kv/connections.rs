//! One read on each new TLS connection, as a command or a CI job sends it.

use tokio_rustls::rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP384R1, X25519, X25519MLKEM768,
};

use super::Bench;
use crate::http::HttpClient;
use crate::load::{self, Mode, Worker};
use crate::rounds::Rounds;
use crate::systems::{self, at_least};

/// Measures clients with and without the post-quantum group. The first of `benches` is Conclave.
pub(super) async fn compare(rounds: &mut Rounds<'_>, benches: &[Bench]) -> anyhow::Result<()> {
    let all = [X25519MLKEM768, X25519, SECP256R1, SECP384R1];
    for groups in [&all[1..], &all] {
        let what = format!("read on a new connection, {:?}", groups[0].name());
        let series = rounds.alternate(benches, async |bench| {
            let target = bench.target.with_current_leader()?;
            let client = target.nodes[0].with_full_handshakes(groups)?;
            let workers = vec![NewConnection { client, secrets: bench.secrets }; CLIENTS];
            let name = format!("{}{what}", bench.prefix);
            load::run(&name, workers, Mode::ClosedLoop, bench.duration, &target.pids).await
        });
        let series = series.await?;
        for (peer, theirs) in benches.iter().zip(&series).skip(1) {
            let what = format!("{what}, to {}'s rate", systems::name(peer.prefix));
            let goal = at_least(peer.prefix, 2.0);
            rounds.add_ratio(&what, CLIENTS, series[0].rate_ratio_to(theirs), goal);
        }
    }
    Ok(())
}

#[derive(Clone)]
struct NewConnection {
    client: HttpClient,
    secrets: usize,
}

impl Worker for NewConnection {
    async fn execute(&mut self, index: usize) -> anyhow::Result<()> {
        self.client.get(&super::path(index % self.secrets)).await.map(drop)
    }
}

const CLIENTS: usize = 16;
