# Needs ROLE_ID and SECRET_ID in the environment of chef-client.
deploy = secret(
  name: 'secret/data/deploy',
  service: :hashi_vault,
  config: {
    vault_addr: 'https://conclave.example.com:8200',
    auth_method: :approle,
    approle_id: ENV.fetch('ROLE_ID'),
    approle_secret_id: ENV.fetch('SECRET_ID'),
  }
)

file '/etc/app-password' do
  content deploy[:data][:password]
  mode '0600'
  sensitive true
end
