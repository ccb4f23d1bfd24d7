listener "tcp" {
  address     = "127.0.0.1:PORT"
  tls_disable = true
}

auto_auth {
  method "approle" {
    mount_path = "auth/agent"
    config = {
      role_id_file_path   = "role-id"
      secret_id_file_path = "secret-id"
    }
  }
}

template_config {
  static_secret_render_interval = "1s"
}

template {
  contents    = "{{ with secret \"agent-kv/data/app\" }}{{ .Data.data.password }}{{ end }}"
  destination = "password"
}
