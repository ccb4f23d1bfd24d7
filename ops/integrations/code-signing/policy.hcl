# Allows signing with two keys, but not exporting, rotating or deleting them.
path "transit/keys/release" { capabilities = ["read"] }
path "transit/sign/release/*" { capabilities = ["update"] }

path "transit/keys/authenticode" { capabilities = ["read"] }
path "transit/sign/authenticode" { capabilities = ["update"] }
