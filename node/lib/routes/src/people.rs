//! People, invitations and accounts.
