//! Several servers with simulated time, network and disks.

mod sim;
mod upgrade;
