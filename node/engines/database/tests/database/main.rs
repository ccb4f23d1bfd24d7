//! The engine against real PostgreSQL, MariaDB and Redis servers.

#![cfg(test)]

mod api;
mod confidentiality;
mod mariadb;
mod pgbouncer;
mod postgres;
mod postgres_statements;

mod certificates;
mod mount;
mod redis_server;
mod scenarios;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn redis() {
    let server = redis_server::Redis::start("redis");
    scenarios::run_all(&server).await;
    server.check_rules_tls_and_persistence().await;
}
