//! Guided tasks whose printed commands must work as printed: the demo, connecting an application, recovering from
//! quorum loss, upgrading, and collecting a support bundle.

mod access;
mod access_list;
mod applications;
mod backup_faults;
mod command_limits;
mod config_check;
mod demo;
mod examples;
mod instances;
mod recovery;
mod restore_drill;
mod rolling_upgrade;
mod safeguards;
mod saved_files;
mod sites;
mod sudo;
mod support_bundle;
mod total_loss;
mod without_certificates;
mod wrong_commands;
