//! A client for Vault's PKI secrets engine and auth methods.
