# Save as .github/workflows/deploy.yml. The runner needs `conclave` on its PATH.
name: Deploy
on:
  push:
    branches: [main]
permissions:
  contents: read
  id-token: write
jobs:
  deploy:
    runs-on: self-hosted
    env:
      CONCLAVE_ADDR: https://conclave.example.com:8200
    steps:
      - uses: actions/checkout@v4
      - run: |
          conclave run -method=jwt -path=github role=deploy github_audience=https://conclave.example.com \
            -secrets=secrets.env -mask -- ./deploy.sh
