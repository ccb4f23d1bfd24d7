data:
  keys:
  - a
  - b
  none: null
  ttl: 3600
  zip: "1"
lease_duration: 90
lease_id: ""
renewable: false
request_id: id-1
warnings:
- old
