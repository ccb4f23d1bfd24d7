//! Tests of the assembly itself. Each assembled crate has its own tests, in its `tests` directory.

mod api_inventory;
mod core_methods;
mod help;
mod routes;
