//! Tests of the controller's decisions, case by case and under random histories.

#![allow(unreachable_pub, reason = "the modules of a test share their context")]

mod alter_partition;
mod brokers;
mod comparison;
mod configs;
mod context;
mod defaults;
mod elections;
mod features;
mod histories;
mod mirrors;
mod offline;
mod placement;
mod planner;
mod reassignments;
mod registry_facts;
mod renewals;
mod restore;
mod retention;
mod spread;
mod tiers;
mod topics;
mod transfers;
mod trash;
