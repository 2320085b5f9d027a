//! A confirmed change is on the disk, and not only in the kernel's cache.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::harness::{Agent, Loopback, Run, Spec, system, temp_dir};

/// A mounted ext4 image. A copy of the image holds what a power loss would leave.
struct Disk {
    mount_point: PathBuf,
}

impl Disk {
    fn mount(image: &Path) -> Self {
        let mount_point = image.with_extension("mounted");
        fs::create_dir_all(&mount_point).expect("create the directory");
        // Keep ext4 from writing anything early.
        let options = ["-o", "loop,commit=600,noauto_da_alloc"];
        Run::of(Command::new("mount").args(options).arg(image).arg(&mount_point)).expect_success();
        Self { mount_point }
    }

    fn start_agent(&self, bind: &str) -> Agent {
        let data_dir = self.mount_point.join("lib/chisme");
        let flags = ["--data-dir", data_dir.to_str().expect("valid UTF-8")];
        Spec::named("n1").no_seeds().bind(bind).args(&flags).start_ready()
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        Run::of(Command::new("umount").arg("--lazy").arg(&self.mount_point));
    }
}

#[test]
#[ignore = "needs root, mkfs.ext4 and loop devices"]
fn confirmed_change_survives_a_power_loss() {
    let loopback = Loopback::new();
    let dir = temp_dir();
    let image = dir.path().join("disk");
    File::create(&image).and_then(|file| file.set_len(8 << 20)).expect("create the image");
    Run::of(Command::new(system::find_program(&["mkfs.ext4"])).arg(&image)).expect_success();
    let disk = Disk::mount(&image);
    let agent = disk.start_agent(&loopback.at(1));

    for (state_file_is, change, expected) in [
        ("created", ["tags", "set", "rack=a"], "rack=a\n"),
        ("replaced", ["tags", "set", "rack=b"], "rack=b\n"),
        ("removed", ["tags", "unset", "rack"], ""),
    ] {
        agent.run(&change).expect_success();
        let copy = dir.path().join(state_file_is);
        fs::copy(&image, &copy).expect("copy the image");
        let recovered = Disk::mount(&copy);
        let rebooted = recovered.start_agent(&loopback.at(2));
        assert_eq!(rebooted.run(&["tags"]).expect_success(), expected, "{state_file_is}");
    }
}
