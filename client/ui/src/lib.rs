//! The web console, embedded in the server.
