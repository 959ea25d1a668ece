//! The binary as an operator and a package meet it.

mod alone;
mod certificates;
mod cli;
mod documents;
mod golden;
mod help;
mod if_missing;
mod machine;
mod many;
mod masks;
mod mistakes;
mod offline;
mod package;
mod reference;
mod sessions;
mod traces;
