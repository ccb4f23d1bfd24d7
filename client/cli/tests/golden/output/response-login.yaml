auth:
  accessor: a-1
  client_token: hvs.000000000000000000000000
  entity_id: ""
  identity_policies: null
  lease_duration: 2764800
  metadata:
    username: bob
  num_uses: 0
  orphan: true
  policies:
  - default
  - dev
  renewable: true
  token_policies:
  - default
  - dev
  token_type: service
data: null
lease_duration: 0
lease_id: ""
renewable: false
request_id: id-1
warnings: null
