//! Setting a cluster up, changing its nodes and settings, and the commands in the manual that do so.

mod administration;
mod decommission;
mod huge_pages;
mod install;
mod local;
mod local_clusters;
mod local_dashboard;
mod local_kill;
mod membership;
mod readme;
mod tutorial;
