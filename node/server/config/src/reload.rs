//! Compares a reloaded configuration with the one that the node started with.

use conclave_kernel::Settings;

use crate::{NodeConfig, Storage, StorageKind};

impl NodeConfig {
    /// The keys and blocks whose changes a reload does not apply.
    #[expect(clippy::too_many_lines, reason = "a table with one row per key")]
    pub fn changes_needing_restart(&self, new: &Self) -> Vec<&'static str> {
        let mut storage = Storage { space: self.storage.space, ..new.storage.clone() };
        if storage.kind == StorageKind::InMemory {
            // The node chose this directory itself.
            storage.path.clone_from(&self.storage.path);
        }
        // No `..`: a new key must be compared here, or be applied by a reload.
        let Self {
            listeners,
            auto_tls,
            cluster_address,
            more_cluster_addresses,
            settings,
            outbound_allow,
            join_secret_file,
            seal,
            peer_unseal,
            vault_compat,
            emulate_vault,
            telemetry,
            hand_over_timeout,
            audit,
            backups,
            initialize,
            init_rules,
            api_addr,
            cluster_addr,
            cluster_name,
            ui,
            log_format,
            pid_file,
            raft,
            danger_record_peer_frames: recording,
            labels,
            local_reads,
            plugins,
            kms_libraries,
            memory_budget: _,
            storage: _,
            log_file: _,
            log_level: _,
            warnings: _,
        } = new;
        let Settings { default_lease_ttl, max_lease_ttl, user_lockout, development } = settings;
        let same_listeners = self.listeners == *listeners
            && self.cluster_address == *cluster_address
            && self.more_cluster_addresses == *more_cluster_addresses;
        let changes = [
            ("listener", !same_listeners || self.auto_tls != *auto_tls),
            ("storage", self.storage != storage || self.labels != *labels),
            ("danger_development_mode", self.settings.development != *development),
            ("cluster_name", self.cluster_name != *cluster_name),
            ("initialize", self.initialize != *initialize),
            ("init_token_file", self.init_rules.token_file != init_rules.token_file),
            ("cluster_id", self.init_rules.cluster_id != init_rules.cluster_id),
            ("init_safeguards", self.init_rules.safeguards != init_rules.safeguards),
            (crate::PEER_RECORDING, self.danger_record_peer_frames != *recording),
            ("raft", self.raft != *raft),
            ("seal", self.seal != *seal),
            ("peer_unseal", self.peer_unseal != *peer_unseal),
            ("audit", self.audit != *audit),
            ("backup", self.backups != *backups),
            ("api_addr", self.api_addr != *api_addr),
            ("cluster_addr", self.cluster_addr != *cluster_addr),
            ("outbound_allow` or `acme", self.outbound_allow != *outbound_allow),
            ("join_secret_file", self.join_secret_file != *join_secret_file),
            ("compat", self.vault_compat != *vault_compat),
            ("hand_over_timeout", self.hand_over_timeout != *hand_over_timeout),
            ("emulate_vault", self.emulate_vault != *emulate_vault),
            ("telemetry", self.telemetry != *telemetry),
            ("ui", self.ui != *ui),
            ("log_format", self.log_format != *log_format),
            ("pid_file", self.pid_file != *pid_file),
            ("default_lease_ttl", self.settings.default_lease_ttl != *default_lease_ttl),
            ("max_lease_ttl", self.settings.max_lease_ttl != *max_lease_ttl),
            ("user_lockout", self.settings.user_lockout != *user_lockout),
            ("local_reads", self.local_reads != *local_reads),
            ("kms_library", self.kms_libraries != *kms_libraries),
            ("plugin_*", self.plugins != *plugins),
        ];
        changes.into_iter().filter_map(|(name, differs)| differs.then_some(name)).collect()
    }
}
