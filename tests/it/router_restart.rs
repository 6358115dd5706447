//! A router that has restarted is not reported as missing.

use std::time::Duration;

use tests::{
    cluster::Layout,
    eventually,
    fault::Fault,
    fleet::{Agreement, Fleet, Plan},
    process::Program,
    scrape,
};

#[test]
#[ignore = "slow"]
fn the_former_process_of_a_router_does_not_count_as_unregistered() {
    let plan = Plan {
        layout: Layout::Sharded,
        server: Program::CacheNode,
        server_args: Vec::new(),
        servers: 1,
        routers: 2,
        agreement: Agreement::First,
        args: Vec::new(),
    };
    let mut fleet = Fleet::start(plan, &[0]);
    let within = Duration::from_secs(60);
    let reaches_store = |fleet: &Fleet, wanted: bool| {
        eventually(
            within,
            "the second router knows whether it reaches the coordinator",
            || {
                let metrics = scrape::metrics(fleet.router(1).unwrap().admin());
                let found = scrape::sum(&metrics, "router_store_reachable", &[]) > 0.0;
                (found == wanted).then_some(()).ok_or_else(|| found.to_string())
            },
        );
    };
    reaches_store(&fleet, true);
    // It then says on the server that it serves without the coordinator.
    fleet.cut_off(1, Fault::Cut);
    reaches_store(&fleet, false);
    tests::clock::pause(Duration::from_secs(1));
    fleet.kill_router(1);
    fleet.cut_off(1, Fault::None);
    fleet.start_router(1, &[0]);
    reaches_store(&fleet, true);
    for _ in 0..30 {
        let change = Fleet::change(fleet.router(0).unwrap());
        let cluster = &change["cluster"];
        if cluster["routers"].as_array().unwrap().len() == 2 {
            assert_eq!(cluster["unregistered_routers"], 0, "{change}");
        }
        tests::clock::pause(Duration::from_millis(100));
    }
}
