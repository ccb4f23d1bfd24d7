# Save as .gitlab-ci.yml. The job's image needs `conclave` on its PATH.
deploy:
  rules:
    - if: $CI_COMMIT_BRANCH == "main"
  id_tokens:
    ID_TOKEN:
      aud: https://conclave.example.com
  variables:
    CONCLAVE_ADDR: https://conclave.example.com:8200
  script:
    - |
      conclave run -method=jwt -path=gitlab role=deploy jwt_env=ID_TOKEN \
        -secrets=secrets.env -mask -- ./deploy.sh
