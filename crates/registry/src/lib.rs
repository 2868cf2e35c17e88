//! The schema registry.

mod state;
