//! Credentials, request signing and retries for AWS, Azure and Google Cloud.
