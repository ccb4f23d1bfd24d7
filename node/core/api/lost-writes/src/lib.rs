//! The report of the writes that a forced promotion lost.
//!
//! A node that returns compares its old state with the cluster's ([`compare`]), and the leader
//! stores the result ([`Report::store`]). A report has names, but never values.

mod comparison;
mod report;
mod routes;

pub use comparison::compare;
pub use report::Report;
pub use routes::routes;
