auth: null
data:
  empty: {}
  float: 1.5
  keys:
  - a
  - team/
  - "1"
  - ""
  nested:
  -
    - 1
    - 2
  - a: 1
    b:
    - true
  none: []
  'odd: key': 'x # y'
  path: secret/data/a
  text: |-
    line
    line
  time: "2026-11-25"
  "yes": "yes"
