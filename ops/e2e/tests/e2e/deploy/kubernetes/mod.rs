//! The Helm chart and everything that uses it, against one real API server.

mod kubelet;

mod chart;
mod engine;
mod injector;
mod login;
mod lost_volumes;
mod operators;
mod profiles;
mod scaling;

use conclave_testkit::ApiServer;
use serde_json::json;

use chart::Release;

#[test]
#[ignore = "needs etcd, helm, kube-apiserver, openssl"]
fn the_chart_serves_logins_tokens_pods_and_operators() {
    let kube = ApiServer::start();
    for (name, tier) in [("shop", "web"), ("billing", "internal")] {
        kube.create(
            "/api/v1/namespaces",
            json!({"metadata": {"name": name, "labels": {"tier": tier}}}),
        );
        kube.create_account(name, "default");
    }
    let mut release = Release::install(kube, &[]);
    profiles::a_new_release_is_complete(&release);

    login::each_namespace_reads_only_its_own_secrets(&release);
    login::roles_bind_names_namespaces_and_labels(&release);
    login::invalid_tokens_are_denied(&release);
    login::the_configuration_selects_the_reviewer_and_further_checks(&release);

    engine::a_generated_role_works_until_it_is_revoked(&release);
    engine::existing_accounts_and_cluster_roles_can_be_used(&release);
    engine::a_failed_request_removes_only_its_own_objects(&release);

    operators::external_secrets(&release);
    operators::csi_provider(&release);
    injector::the_init_container_writes_secrets(&release);
    injector::a_config_map_needs_no_address(&release);
    injector::a_caching_sidecar_starts_first_and_updates_secrets(&release);
    operators::cert_manager(&release);

    scaling::lowering_the_values_removes_members_without_a_failed_write(&mut release);
}
