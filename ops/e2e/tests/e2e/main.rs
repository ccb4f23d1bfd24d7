//! The end-to-end tests, with one module for each area.
//!
//! They form one program, so that the tests of all areas run side by side.

#![cfg(test)]

mod access;
mod agent;
mod changes;
mod cloud;
mod cluster;
mod conditions;
mod consequences;
mod console;
mod deploy;
mod differential;
mod github;
mod integrations;
mod ldap;
mod migrate;
mod mutations;
mod pki;
mod plugins;
mod regions;
mod run;
mod seals;
mod tls;
mod webhook;
