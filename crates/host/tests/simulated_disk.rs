//! The simulated disk loses what a real one may lose.
#![cfg(feature = "simulation")]

use std::path::Path;

use host::disk::{Disk, Survives};
use host::simulation::{DiskState, Machine, Setup, run};

#[test]
fn a_power_failure_keeps_what_was_synced_and_may_lose_the_rest() {
    let lengths = (0..40).map(|seed| {
        run(
            Setup {
                seed,
                ..Setup::default()
            },
            async {
                let disk = Disk::start().unwrap();
                let path = Path::new("/state/log");
                let files = disk.files();
                files.create_folder(Path::new("/state")).unwrap();
                files.append(path, b"synced", Survives::PowerFailure).unwrap();
                files.append(path, b"..", Survives::ProcessCrash).unwrap();
                Machine::current().set_disk_state(DiskState::Full);
                assert!(files.append(path, b"no room", Survives::ProcessCrash).is_err());
                let other = Machine::new("other");
                other.set_disk_image(Machine::current().disk_image());
                other.cut_power();
                Machine::current().set_disk_image(other.disk_image());
                disk.run(|files| files.read(path)).await.unwrap().len()
            },
        )
    });
    let lengths: std::collections::BTreeSet<usize> = lengths.collect();
    assert_eq!(lengths, [6, 7, 8].into());
}
