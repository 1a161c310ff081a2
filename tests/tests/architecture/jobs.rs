//! How many compilers an optimized build starts, on machines and in containers of different sizes.

use std::fs;
use std::process::Command;

/// The jobs for RocksDB, for rustc and for rustc with fat LTO, given the cores, the available MiB and further files.
fn jobs(cores: u32, available: Option<u64>, files: &[(&str, &str)]) -> [u32; 3] {
    let root = tempfile::tempdir().expect("a directory");
    let meminfo = available.map(|mib| format!("MemTotal: 999999999 kB\nMemAvailable: {} kB\n", mib * 1024));
    let meminfo = meminfo.as_deref().map(|text| ("proc/meminfo", text));
    for (name, text) in files.iter().chain(&meminfo) {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().expect(name)).expect(name);
        fs::write(path, text).expect(name);
    }
    ["c++", "rustc", "lto"].map(|compiler| {
        let output = Command::new(crate::root().join("storage/rocksdb/jobs.sh"))
            .arg(compiler)
            .arg(root.path())
            // What `nproc` prints.
            .env("OMP_NUM_THREADS", cores.to_string())
            .output()
            .expect("jobs.sh");
        assert!(output.status.success(), "{output:?}");
        let printed = String::from_utf8_lossy(&output.stdout);
        printed.trim().parse().expect("a number")
    })
}

#[test]
fn cores_and_available_memory_limit_the_jobs() {
    assert_eq!(jobs(2, Some(64_000), &[]), [2, 2, 2]);
    // A runner of GitHub for a public repository.
    assert_eq!(jobs(4, Some(14_500), &[]), [4, 4, 2]);
    assert_eq!(jobs(16, Some(15_000), &[]), [10, 8, 2]);
    assert_eq!(jobs(10, Some(3_584), &[]), [2, 2, 1]);
    assert_eq!(jobs(10, Some(500), &[]), [1, 1, 1]);
    assert_eq!(jobs(10, None, &[]), [10, 10, 10]);
}

#[test]
fn the_lowest_limit_of_a_cgroup_and_its_parents_counts() {
    const FOUR_GIB: &str = "4294967296\n";
    let nested = [
        ("proc/self/cgroup", "0::/builds/one/step\n"),
        ("sys/fs/cgroup/builds/one/step/memory.max", "max\n"),
        ("sys/fs/cgroup/builds/one/memory.max", "17179869184\n"),
        ("sys/fs/cgroup/builds/memory.max", FOUR_GIB),
    ];
    assert_eq!(jobs(16, Some(64_000), &nested), [2, 2, 1]);
    assert_eq!(jobs(16, Some(2_000), &nested), [1, 1, 1]);

    let container = [
        ("proc/self/cgroup", "0::/\n"),
        ("sys/fs/cgroup/memory.max", FOUR_GIB),
    ];
    assert_eq!(jobs(16, Some(64_000), &container), [2, 2, 1]);

    for (limit, expected) in [(FOUR_GIB, [2, 2, 1]), ("9223372036854771712\n", [16, 16, 10])] {
        let version_1 = [
            ("proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n"),
            ("sys/fs/cgroup/memory/memory.limit_in_bytes", limit),
        ];
        assert_eq!(jobs(16, Some(64_000), &version_1), expected);
    }
}
