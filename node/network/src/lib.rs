//! Outbound connections for engines.
