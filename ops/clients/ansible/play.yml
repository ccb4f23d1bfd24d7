# Conclave as playbooks use it, through the modules and the lookups of community.hashi_vault. The name
# of each `assert` is a check of checks.txt.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: "{{ ansible_playbook_python }}"
    nodes: "{{ lookup('env', 'CLIENT_NODES').split(',') }}"
    bob: {auth_method: userpass, username: bob, password: correct horse}
  module_defaults:
    group/community.hashi_vault.vault: {url: "{{ nodes[0] }}"}

  tasks:
    - name: a policy, a mount without versions, a user
      community.hashi_vault.vault_write:
        path: "{{ item.path }}"
        data: "{{ item.data }}"
        url: "{{ nodes[1] }}"
      loop:
        - path: sys/policies/acl/app
          data:
            policy: |
              path "secret/data/app/*" { capabilities = ["create", "read", "update", "delete"] }
              path "secret/metadata/app" { capabilities = ["list"] }
        - {path: sys/mounts/legacy, data: {type: kv, options: {version: "1"}}}
        - {path: sys/auth/userpass, data: {type: userpass}}
        # As templates write them: everything is a text, also what is left out.
        - path: auth/userpass/users/bob
          data: {password: "{{ bob.password }}", token_policies: app, token_ttl: 30m, token_period: "",
                 token_no_default_policy: "False"}

    - name: bob logs in
      community.hashi_vault.vault_login: {auth_method: userpass, username: bob, password: "{{ item }}"}
      loop: ["{{ bob.password }}", wrong]
      register: login
      ignore_errors: true
    - name: login
      assert:
        that:
          - login.results[0].login.auth.policies == ['app', 'default']
          - login.results[0].login.auth.lease_duration == 1800
          - login.results[1].msg is search('invalid username or password')

    - name: a token for a job
      community.hashi_vault.vault_token_create:
        {policies: [app], ttl: 10m, orphan: true, num_uses: 9, period: "", meta: {job: "7"}}
      register: token
    - name: token
      assert:
        that:
          - token.login.auth.lease_duration == 600
          - token.login.auth.orphan and token.login.auth.num_uses == 9

    - name: a secret, and the same again
      community.hashi_vault.vault_kv2_write:
        path: app/db
        data: {user: ada, password: battery staple}
        read_before_write: true
        token: "{{ login.results[0].login.auth.client_token }}"
        url: "{{ item }}"
      loop: "{{ nodes }}"
      register: written
    - name: kv2-write-is-idempotent
      assert:
        that: written.results | map(attribute='changed') == [true, false, false]

    - name: a secret as of old
      community.hashi_vault.vault_write: {path: legacy/db, data: {port: 5432}}
    - name: lookups
      assert:
        that:
          - lookup('community.hashi_vault.hashi_vault', 'secret/data/app/db:password', url=item, **bob)
            == 'battery staple'
          - lookup('community.hashi_vault.vault_kv2_get', 'app/db', url=item, **bob).secret.user == 'ada'
          - lookup('community.hashi_vault.vault_kv1_get', 'db', engine_mount_point='legacy', url=item)
            .secret.port == 5432
          - lookup('community.hashi_vault.vault_list', 'secret/metadata/app', url=item, **bob)
            .data['keys'] == ['db']
      loop: "{{ nodes }}"

    - name: the secret goes
      community.hashi_vault.vault_kv2_delete: {path: app/db, engine_mount_point: secret}
    - name: and is read
      community.hashi_vault.vault_kv2_get: {path: app/db, engine_mount_point: secret, url: "{{ nodes[2] }}"}
      register: gone
      ignore_errors: true
    - name: kv2-delete
      assert:
        that: gone.msg is search('Invalid or missing path')
