# Without CLUSTER_PROFILE, the nodes add nothing to conclave.hcl, so an existing cluster keeps its settings.
