//! Tests of the command-line conventions that need the commands or the golden files.

mod flags;
mod output;
