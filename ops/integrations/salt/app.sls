{% set password = salt["vault.read_secret"]("secret/deploy", "password") %}
{% if password is none %}{{ raise("the password in secret/deploy is null") }}{% endif %}
/etc/app-password:
  file.managed:
    - contents: {{ password | yaml_dquote }}
    - contents_newline: false
    - mode: "0600"
    - show_changes: false
