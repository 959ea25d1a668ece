//! How mail reaches a customer's server.

mod allow_list;
mod broken_line;
mod fast_clock;
mod inbound;
mod international;
mod late;
mod mail_exchangers;
mod mistreated;
mod new_primary;
mod on_demand;
mod slow_host;
mod small_server;
mod while_up;
