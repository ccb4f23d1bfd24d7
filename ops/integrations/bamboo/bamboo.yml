# Save as bamboo-specs/bamboo.yml. Define the project variables conclave_role_id and conclave_password.
version: 2
plan:
  project-key: APP
  key: DEPLOY
  name: Deploy
stages:
  - Release:
      - Deploy
Deploy:
  tasks:
    - script:
        interpreter: SHELL
        environment: CONCLAVE_ADDR=https://conclave.example.com:8200
        scripts:
          - |
            conclave run -method=approle role_id_env=bamboo_conclave_role_id \
              secret_id_env=bamboo_conclave_password -secrets=secrets.env -mask -- ./deploy.sh
