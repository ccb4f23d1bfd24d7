# The lookup reads VAULT_ADDR, ANSIBLE_HASHI_VAULT_ROLE_ID and ANSIBLE_HASHI_VAULT_SECRET_ID.
- name: Configure the application
  hosts: all
  gather_facts: false
  vars:
    password_file: /etc/app-password
    deploy: "{{ lookup('community.hashi_vault.vault_kv2_get', 'deploy', auth_method='approle') }}"
  tasks:
    - name: Install the password
      ansible.builtin.copy:
        content: "{{ deploy.secret.password }}"
        dest: "{{ password_file }}"
        mode: "0600"
      no_log: true
