//! Vault as the mesh CA.
