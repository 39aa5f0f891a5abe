# For daily work: format, lints, and the tests that the changes since BASE can affect. Needs cargo-nextest.
check $BASE='HEAD':
    #!/usr/bin/env bash
    set -euo pipefail
    export CARGO_INCREMENTAL=1
    tests=$(tests/scripts/affected.py -- "$BASE")
    cargo fmt --all -- --check
    if ! git diff --quiet "$BASE" -- '*.py' || [ -n "$(git ls-files --others --exclude-standard '*.py')" ]; then
        bench/compare/check.sh
    fi
    cargo clippy --workspace --all-targets -- -D warnings
    [ "$tests" = 'none()' ] || cargo nextest run --workspace --no-tests=pass --filterset "$tests"

# Writes each test's wall, user and system seconds to target/test-times.txt, and prints the most expensive. Needs cargo-nextest.
[positional-arguments]
test-times *NEXTEST_ARGUMENTS:
    #!/usr/bin/env bash
    export CAIRN_TEST_TIMES=$PWD/target/test-times.txt
    mkdir -p target && : >"$CAIRN_TEST_TIMES"
    cargo nextest run --workspace --config "target.'cfg(unix)'.runner = 'tests/scripts/timed.sh'" "$@"
    result=$?
    echo '  CPU s  wall s'
    awk '{ printf "%7.1f %7.1f  %s %s\n", $2 + $3, $1, $4, $5 }' "$CAIRN_TEST_TIMES" | sort -rn | sed -n 1,20p
    exit $result

# Builds target/measure/cairn, which the benchmarks use. For mounts, `just measure --no-default-features` is enough.
measure *FLAGS:
    cargo build --profile measure -p cairn {{FLAGS}}

# The read-only gate: everything that must hold before a change lands.
verify:
    bench/compare/check.sh
    cargo fmt --all -- --check
    cargo clippy --workspace --all-targets -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps
    cargo test --workspace

# The gate and all long runs, before a release or when a larger piece of work is done. It takes hours, and needs root,
# the whole history, and what the scripts in tests/conformance/ name.
verify-all: verify semver stress-tests
    CAIRN_CUT_SEEDS=0..30 cargo test --workspace --test cluster mount_failures::cut_mounts
    CAIRN_COMPARE_SEEDS=0..300 cargo test --workspace --test cluster clients::verbs::like_
    just sim 0..2000 "$(nproc)"
    just returns "$(nproc)"
    just mutations
    just explore 1800
    just explore 1200 --doors
    tests/scripts/upgrade.sh
    just regressions
    just hosts
    just kernels
    just conformance all

# Checks that cairn-client has all of release 0.6.0 but its deprecated module `legacy`. Needs cargo-semver-checks and the whole history.
semver:
    #!/usr/bin/env bash
    set -euo pipefail
    # Without the release type, the step from 0.6 to 0.7 would permit any change.
    report=$(cargo semver-checks --package cairn-client --baseline-rev 1ccd2ee8 --release-type minor --color never 2>&1) && exit

    findings=$(sed -n '/^Failed in:/,/^$/{/^  [^ ]/p}' <<< "$report")
    [ -n "$findings" ] || { echo "$report" >&2; exit 1; }

    # The messages of `legacy` were generated into the build's folder `out`.
    ! grep -Ev 'previously in file (.*/)?(src/legacy/.*|out/[^/]*)\.rs:' <<< "$findings"

# The tests to run before a commit: the README's second command.
quick-tests:
    cargo test --workspace -- --skip long_suite

# The other tests of the gate: most cluster tests, and the simulation's scenarios.
long-tests:
    cargo test --workspace long_suite

# The tests that are too long for the gate, such as those in tests/chaos/.
stress-tests:
    cargo test --workspace -- --ignored --test-threads=2

# Builds the manual and the book for contributors as a web site, and checks their links. Needs mdBook and Python.
book:
    mdbook build
    mdbook build docs/internals

# Rewrite what a tool can rewrite.
fix:
    cargo fmt --all

# Writes docs/configuration.md and docs/limits.md out of the definitions in the code.
reference:
    CAIRN_WRITE_REFERENCE=1 cargo test --workspace --lib the_page_is_up_to_date

# A Debian package in target/debian/; needs dpkg-dev.
deb:
    deploy/debian/build.sh

# An RPM in target/rpm/; needs rpmbuild.
rpm:
    deploy/rpm/build.sh

# Runs cargo for 64-bit ARM, and its programs under QEMU: `just arm build --release`. docs/internals/releasing.md says what it needs.
[positional-arguments]
arm *CARGO_ARGUMENTS:
    CARGO_BUILD_TARGET=aarch64-unknown-linux-gnu CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc \
        CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER='qemu-aarch64 -cpu neoverse-n1 -L /usr/aarch64-linux-gnu' cargo "$@"

# The package on booted Debian hosts: upgrade, reboots, disks, addresses, leaving (tests/hosts/). Needs root.
hosts *SCENARIOS:
    tests/hosts/run.sh {{SCENARIOS}}

# Mount tests on Debian's Linux 6.1 and 6.12 under QEMU (tests/kernels/): `just kernels`, or `just kernels 6.1 mapped::`.
kernels *VERSION_AND_FILTERS:
    tests/kernels/run.sh {{VERSION_AND_FILTERS}}

# Random operations, checked content and file stressors on a directory of a mount. Needs fsx, fio and stress-ng.
torture directory:
    tests/conformance/fsx.sh {{directory}}
    tests/conformance/fio.sh {{directory}}
    tests/conformance/stress.sh {{directory}}

# A real cluster under random faults for so many seconds, then checked (tests/chaos/). Needs root, /dev/fuse and iproute2.
# CAIRN_CHAOS_SEED=N repeats the faults of a run.
soak SECONDS='7200':
    CAIRN_CHAOS_SECONDS={{SECONDS}} cargo test --workspace --test chaos random_faults -- --ignored --nocapture

# Real programs fill and empty a cluster under kills, with plots of what grows: `just endurance 120 200M`. Needs root (docs/internals/fault-tests.md).
endurance $SECONDS_TO_RUN='5400' $LIVE='10G' $DIRECTORY='target/endurance' $OUTPUT='target/endurance':
    #!/usr/bin/env bash
    set -euo pipefail
    if [ -z "${CAIRN_CHAOS_PROGRAM:-}" ]; then
        cargo build --release -p cairn
        CAIRN_CHAOS_PROGRAM=${CARGO_TARGET_DIR:-target}/release/cairn
    fi
    CAIRN_CHAOS_PROGRAM=$(realpath -e "$CAIRN_CHAOS_PROGRAM")
    export CAIRN_CHAOS_PROGRAM CAIRN_ENDURANCE_SECONDS=$SECONDS_TO_RUN CAIRN_ENDURANCE_LIVE=$LIVE CAIRN_ENDURANCE_OUTPUT=$OUTPUT

    # An interrupted test cannot clean up: the traps remove its data, and its mounts end with their namespace.
    mkdir -p "$DIRECTORY"
    data=$(mktemp -d "$DIRECTORY/data.XXXXXX")
    trap 'rm -rf "$data"' INT TERM
    trap '[ ! -d "$data" ] || rmdir --ignore-fail-on-non-empty "$data"' EXIT
    CAIRN_ENDURANCE_DIRECTORY=$data unshare --mount cargo test --workspace --test chaos endurance:: -- --ignored --nocapture

# Other people's test suites against a mounted cluster: `just conformance pjdfstest`, or `all`.
conformance *SUITES='all': measure
    tests/conformance/run.sh {{SUITES}}

# Everyday work of real programs with the last release and with this build, compared: `just regressions [OLD [NEW]] --only 'smb-*'`. Needs root.
[positional-arguments]
regressions *PROGRAMS_AND_FLAGS:
    tests/regressions/run.py "$@"

# A whole cluster in one thread, once for each seed: `just sim 0..100000`.
sim SEEDS='0..1000' JOBS='1':
    cargo run --profile measure -p cairn-sim -- --seeds {{SEEDS}} --jobs {{JOBS}} --keep-going

# Mounts that return from an outage, against a model: all 9,200 short programs, and 40 long ones for each scenario and seed.
returns JOBS='1' SEEDS='0..50':
    #!/usr/bin/env bash
    set -euo pipefail
    simulate() { cargo run --profile measure -p cairn-sim -- --scenario "$1" --seeds "$2" --jobs {{JOBS}} --keep-going; }
    simulate short_programs_keep_the_rule_of_a_return 0..200
    simulate long_programs_keep_the_rule_of_a_return {{SEEDS}}
    simulate killed_calls_have_no_effect_after_a_return {{SEEDS}}
    simulate failed_calls_have_no_effect_after_a_return {{SEEDS}}
    simulate nobody_builds_on_what_a_session_has_lost {{SEEDS}}

# Whether the simulation finds mistakes: takes safeguards away, one at a time, and runs the gate's scenarios and seeds.
mutations *NAMES:
    tests/simulation/mutations/check.sh {{NAMES}}

# Generated programs on several real mounts, compared with a local disk (tests/explorer/). Needs /dev/fuse.
explore SECONDS='300' *FLAGS:
    cargo build --workspace --bin cairn --bin cairn-explorer
    "${CARGO_TARGET_DIR:-target}/debug/cairn-explorer" --cairn "${CARGO_TARGET_DIR:-target}/debug/cairn" --seconds {{SECONDS}} {{FLAGS}}

# What CI runs for each change: the README's two commands, the long suite, format and lints.
ci:
    .ci/run

# Checks the licenses and sources of all dependencies. Needs cargo-deny.
deny:
    cargo deny --workspace check licenses sources

# Takes screenshots of the dashboard into target/screenshots/, and renews the README's. Needs Chromium.
screenshots:
    mkdir -p target/screenshots
    CAIRN_SCREENSHOTS="$PWD/target/screenshots" cargo test --workspace --test cluster monitoring::dashboard::a_user_kills
    cp target/screenshots/dashboard.png docs/images/

# Checks the dependencies against the RustSec advisory database, which it downloads.
advisories:
    cargo deny --workspace check advisories

# The tarball, the Debian package, the RPM, the image and the chart, with checksums, in target/dist/.
release:
    deploy/release.sh

[private]
install-lints:
    rustup component add clippy rustfmt

[private]
install-deny:
    cargo install --locked cargo-deny

# Installs what `verify-all` needs, on Debian 12.
install-test-tools: install-lints install-deny
    just apt acl attr chromium cpio curl debootstrap default-jdk-headless dpkg-dev e2fsprogs faketime fio fuse3 git iproute2 \
        libnfs-utils logrotate nfs-ganesha nfs-ganesha-vfs samba samba-vfs-modules smbclient \
        kmod krb5-admin-server krb5-kdc krb5-user libacl1-dev npm postgresql procps python3-venv rclone restic rsync sqlite3 stress-ng \
        qemu-system-x86 systemd-container vim xfsprogs xz-utils
    cargo install --locked cargo-deb cargo-nextest cargo-semver-checks fsx pjdfstest

# Installs what `release` needs, except Helm, on Debian or Ubuntu.
install-release-tools:
    just apt binutils buildah busybox dpkg-dev fuse3 libgssapi-krb5-2 python3-venv rpm
    python3 -m venv target/release-tools
    target/release-tools/bin/pip install cargo-zigbuild

[private]
apt *PACKAGES:
    $([ "$(id -u)" = 0 ] || echo sudo) sh -c 'apt-get update -q && apt-get install -y -q --no-install-recommends {{PACKAGES}}'
