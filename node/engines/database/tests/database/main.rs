//! The engine against real PostgreSQL, MariaDB, MongoDB, Redis and Valkey servers.

#![cfg(test)]

mod api;
mod confidentiality;
mod mariadb;
#[cfg(feature = "mongodb")]
mod mongodb;
mod pgbouncer;
mod postgres;
mod postgres_statements;

mod certificates;
mod mount;
mod redis_server;
mod scenarios;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "needs openssl, redis-server"]
async fn redis() {
    let server = redis_server::Redis::start("redis");
    scenarios::run_all(&server).await;
    server.check_rules_tls_and_persistence().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "compatibility: Valkey is a large download"]
async fn valkey() {
    let server = redis_server::Redis::start("valkey");
    scenarios::run_all(&server).await;
    server.check_rules_tls_and_persistence().await;
}
