//! A secrets engine that calls the operator's HTTPS endpoint.
