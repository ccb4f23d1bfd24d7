# What every node adds to conclave.hcl with CLUSTER_PROFILE=complete.

# Needed only to restore a backup after all data volumes are lost.
init_token_file = "/tmp/init-token"

# Log every request, with secrets hashed. Beyond about 1 GB, the oldest file is deleted.
audit "file" "local" {
  options {
    file_path        = "/vault/logs/audit.log"
    rotate_bytes     = 100000000
    rotate_max_files = 9
    rotate_min_age   = "7d"
  }
}

# The leader writes encrypted backups. Copy them to another machine, or add a block for a bucket.
backup "hourly" {
  interval     = "1h"
  retain       = 24
  thin_out     = true
  storage_type = "local"
  path_prefix  = "/vault/backups"
}

backup "daily" {
  interval     = "24h"
  retain       = 30
  thin_out     = true
  storage_type = "local"
  path_prefix  = "/vault/backups"
}
