//! `hearth serve`: the same line on each machine makes a cluster, whose membership follows the machines.

mod abandoned;
mod closed;
mod console;
mod defaults;
mod forecasts;
mod healing;
mod link;
mod local_calls;
mod membership;
mod mistakes;
mod networks;
mod resends;
mod restarts;
mod site;
mod staged;
mod tokens;
mod totals;
mod upgrade;
mod upkeep;
