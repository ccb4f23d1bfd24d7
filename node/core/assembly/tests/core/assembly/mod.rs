//! The assembled route table, its help, and the methods of `Core`.

mod api_inventory;
mod core_methods;
mod help;
mod routes;
mod vault_clients;
