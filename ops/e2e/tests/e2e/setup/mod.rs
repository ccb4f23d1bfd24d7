//! `conclaved setup`, `add-node` and `recover-admin`.

mod first_node;
mod guide;
mod interrupted;
mod joining;
mod machine;
mod recovery;
