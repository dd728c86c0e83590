"""Whole clusters in virtual time. The results depend on the seed and the build, and not on the machine's load."""

import json
import shlex
import shutil
import subprocess

import pytest
from harness import BIN, costly

COMMON_PATHS = ["adoption", "seal", "hand-over", "merge", "heal", "resolve", "remedy: hardware", "remedy: command"]
RAREST_PATHS = ["interrupted write", "re-encode", "purge"]
REPLICATION_PATHS = [
    "recovery point checked",
    "replica echo",
    "replica after tombstone",
    "replica lock conflict",
    "replica too old",
    "resumed transfer",
]
TIER_PATHS = ["tier read", "version in the tier", "version recalled", "tier orphan deleted"]
RAREST_TIER_PATHS = [
    "tier swap refused",
    "tier copy expired",
    "restored read",
    "last copy kept",
    "recall under faults",
    "multipart transition",
]
QUICK_BUGS = [
    "ack-early",
    "read-below-quorum",
    "heal-stale-shard",
    "set-epoch-ignored",
    "retention-ignored",
    "tombstone-hides-older",
    "null-ranks-oldest",
    "move-drops-markers",
    "bucket-epoch-ignored",
    "events-not-stored",
    "extent-reused-early",
    "replica-delete-unrecorded",
]
SLOW_BUGS = [
    "repairs-dropped",
    "move-skips-last-pass",
    "reencode-only-latest",
    "delete-needs-memory",
    "ceiling-ignored",
    "failed-rounds-forgotten",
    "tier-frees-early",
]
RECEIVER_BUGS = [
    "replica-age-ignored",
    "replica-delete-unrecorded",
    "replica-tombstone-ignored",
    "replica-delete-keeps-lock",
    "replica-delete-any-null",
    "replica-delete-not-echoed",
]
LAST_COPY_BUGS = {
    "delete-overtakes-write": "under none of its names",
    "unsent-version-expires": "the last copy is gone",
    "repair-removes-lost": "the last copy is gone",
    "restore-unnoticed": "side 1 lacks",
    "lost-set-unreported": "side 1 lacks",
}
LOST_NODES = "bad-sector,full-drive,rollback"
# The number of cases of each incident, and the count that shows that it happened.
INCIDENTS = {
    "restore": (11, "copy lost"),
    "abandon": (11, "copy lost"),
    "rename": (3, "rename arrived"),
    "expire": (3, "expired after replication"),
    "full": (2, "waited for space"),
    "unreadable": (3, "expired beside an unreadable object"),
}


def run(command):
    """The JSON and the standard error of a `testbed` command line."""
    program, *args = shlex.split(command)
    done = subprocess.run([BIN / program, *args, "--json"], capture_output=True, text=True, timeout=7200)
    assert done.stdout, done.stderr
    return json.loads(done.stdout), done.stderr


def simulate(options, requests=100):
    summary, printed = run(f"testbed simulate --jobs 1 {options}")
    assert not summary["failures"], printed
    assert summary["requests"] > requests * summary["seeds"], summary
    return summary


def test_fixed_seeds_pass_and_reach_the_rare_paths():
    summary = simulate("--seeds 1..12")
    assert all(summary["rare_paths"].get(path) for path in COMMON_PATHS), summary


@pytest.mark.long("CI runs the first seeds")
@pytest.mark.timeout(3600)
def test_more_seeds_pass_and_reach_every_rare_path():
    summary = simulate("--seeds 13..100")
    assert all(summary["rare_paths"].get(path) for path in COMMON_PATHS + RAREST_PATHS), summary


@costly
@pytest.mark.parametrize(("shape", "parity", "name"), [("3x2", "one", "3x2 parity 1"), ("4x4", "half", "4x4 parity 8")])
def test_low_and_high_parity_pass(shape, parity, name):
    summary = simulate(f"--seeds 1 --shapes {shape} --parities {parity}")
    assert summary["shapes"] == {name: 1}, summary


@pytest.mark.long("CI runs one seed with low and one with high parity")
@pytest.mark.timeout(3600)
def test_more_seeds_pass_with_other_parities():
    simulate("--seeds 1..12 --shapes 4x1,3x2,4x4 --parities one,node,half")
    simulate(f"--seeds 1..6 --shapes 4x1,3x2,4x4 --parities node,half --disasters {LOST_NODES}", requests=0)


@costly
def test_a_faulty_tier_loses_nothing_and_is_left_empty():
    summary = simulate("--seeds 2 --tiers --shapes 1x4")
    assert all(summary["rare_paths"].get(path) for path in TIER_PATHS), summary


@pytest.mark.long("CI runs one seed")
@pytest.mark.timeout(3600)
def test_more_seeds_with_a_tier_pass_and_reach_its_rare_paths():
    simulate("--seeds 1 --tiers --twice")
    summary = simulate("--seeds 3..60 --tiers")
    assert all(summary["rare_paths"].get(path) for path in TIER_PATHS + RAREST_TIER_PATHS), summary


def test_a_two_way_pair_converges_and_replays():
    summary = simulate("--seeds 1 --twice --replication two-way --shapes 1x4 --wan-faults late")
    assert summary["rare_paths"].get("replica echo") and summary["rare_paths"]["recovery point checked"], summary


@costly
@pytest.mark.parametrize("failover", ["switch", "promote"])
def test_sites_converge_after_a_failover_under_faults(failover):
    simulate(f"--seeds 1 --replication {failover} --shapes 1x4 --faults kill --overlap 1 --wan-faults lossy")


@costly
def test_a_standby_keeps_its_recovery_point_when_the_clock_steps_back_after_the_first_copy():
    summary = simulate("--seeds 29 --replication promote")
    assert summary["faults"]["skew"] and summary["faults"]["wan-stall"], summary


@pytest.mark.long("CI cuts a node of a real cluster off")
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("fault", ["node-cut", "node-stall"])
def test_a_switch_finishes_while_one_node_cannot_reach_the_standby(fault):
    summary = simulate(f"--seeds 1 --replication switch --shapes 3x1 --faults none --wan-faults {fault}")
    assert summary["faults"][f"wan-{fault}"] == 1, summary


@pytest.mark.long("it takes much CPU time")
@pytest.mark.timeout(3600)
def test_every_kind_of_replication_converges_and_reaches_its_rare_paths():
    summary = simulate("--seeds 1..48 --replication one-way,two-way,mirror,site,switch,promote")
    assert len(summary["workloads"]) == 6, summary
    assert all(summary["rare_paths"].get(path) for path in REPLICATION_PATHS), summary


@costly
def test_the_last_copy_survives_each_incident():
    """INV-REPLICA-5. Each seed takes one case of an incident."""
    options = f"--replication {','.join(INCIDENTS)} --shapes 1x4 --faults none --wan-faults none"
    summary = simulate(f"--seeds {22 * len(INCIDENTS)}..{23 * len(INCIDENTS) - 1} {options}", requests=50)
    assert summary["workloads"].keys() == INCIDENTS.keys(), summary
    assert all(summary["rare_paths"][count] for _, count in INCIDENTS.values()), summary


@costly
@pytest.mark.parametrize("seed", [4, 6, 8], ids=["rule", "mirror", "two-way"])
def test_status_names_the_repair_of_a_destination_that_was_restored(seed):
    """INV-REPAIR-1. The operator runs only that command, and the destination then has all objects."""
    summary = simulate(
        f"--seeds {seed} --replication restore --shapes 1x4 --faults none --wan-faults none", requests=50
    )
    assert summary["rare_paths"]["restored destination noticed"] and summary["rare_paths"]["remedy: command"], summary


def test_a_restored_mirror_is_noticed_if_the_last_deliveries_were_overwrites():
    summary = simulate("--seeds 17 --replication restore", requests=50)
    assert summary["rare_paths"]["restored destination noticed"], summary


def test_status_names_the_command_that_fetches_what_a_source_has_abandoned():
    summary = simulate("--seeds 2 --replication abandon --shapes 1x4 --faults none --wan-faults none", requests=50)
    assert summary["rare_paths"]["versions restored on advice"], summary


@costly
def test_a_mistaken_promotion_is_taken_back():
    summary = simulate("--seeds 1 --replication mistake --shapes 1x4 --faults none --wan-faults none", requests=50)
    assert summary["rare_paths"]["promotion taken back"], summary


@pytest.mark.long("it takes much CPU time")
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("incident", INCIDENTS)
def test_the_last_copy_survives_every_case_of_an_incident_under_faults(incident):
    cases, count = INCIDENTS[incident]
    requests = 30 if incident == "unreadable" else 50
    summary = simulate(f"--seeds 1..{cases} --replication {incident} --shapes 1x4", requests=requests)
    assert summary["rare_paths"][count] >= cases, summary


@pytest.mark.long("each bug takes several runs of two clusters")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("bug", LAST_COPY_BUGS)
def test_a_missing_guard_of_the_last_copy_is_caught_by_reading_the_objects(folder, bug):
    (report,), printed = run(f"testbed reliability --only controls --bugs {bug} --evidence {folder}")
    assert LAST_COPY_BUGS[bug] in report["violations"][0], printed


@costly
@pytest.mark.parametrize("seed", [1013720, 1021810])
def test_seeds_of_incidents_that_once_failed_pass(seed):
    """In the first, a restored source had to fetch a copy that was later than its waiting delete. In the second, a
    due object still fitted into a full standby, and then expired at both sites."""
    modes = "one-way,two-way,mirror,site,switch,promote,restore,abandon,rename,expire,full,unreadable,mistake"
    simulate(f"--seeds {seed} --replication {modes}")


def test_one_full_drive_does_not_stop_writes_at_parity_1():
    """The reserve for re-encoding took that drive's free space for the set's."""
    simulate("--seeds 2000001")


@costly
@pytest.mark.parametrize("seed", [1013507, 1014882, 1014436, 1017011, 1018588, 1020126, 1021512, 4000251])
def test_seeds_that_once_failed_pass(seed):
    """In the first, CreateBucket met a step of the registry's move. In the second, a PUT found an open version
    while half of the drives refused its bucket epoch. In the third, the power failed during the check after a wipe.
    In the fourth, a silent node delayed the probes of a drive that was back. In the fifth, the scrub found a
    corrupt shard of a version whose legal hold was not settled on that drive. In the sixth, a listing resolved the
    same delete again and again, because the delete's event was not stored. In the seventh, a delete that could not be
    healed prevented the rebuild of a drive that was rolled back. In the eighth, the purger gave up before it had
    learned the newest of the drives' bucket stamps."""
    simulate(f"--seeds {seed}")


@pytest.mark.long("CI runs another two-way pair")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seed", [800071, 800101])
def test_two_way_seeds_that_once_failed_pass(seed):
    """In the first, a request failed because the outcome of its feed record was unknown after a blackout.
    In the second, a client deleted a replica before its side had a rule."""
    simulate(f"--seeds {seed} --replication two-way")


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ("--wan-faults late", "--replication"),
        ("--disasters --shapes 1x4", "needs several nodes"),
        ("--replication --workloads pools", "cannot be used with"),
        ("--replication --faults corrupt", "does not corrupt drives"),
    ],
)
def test_options_that_do_not_fit_the_number_of_clusters_are_refused(options, error):
    done = subprocess.run([BIN / "testbed", "simulate", *options.split()], capture_output=True, text=True, timeout=60)
    assert done.returncode != 0 and error in done.stderr


def test_a_run_without_any_seed_does_not_pass():
    done = subprocess.run([BIN / "testbed", "simulate", "--minutes", "0"], capture_output=True, text=True, timeout=60)
    assert done.returncode != 0 and "no seed was run" in done.stderr


@pytest.mark.parametrize(("option", "value"), [("faults", "kill"), ("workloads", "objects")])
def test_options_that_cancel_each_other_are_refused(option, value):
    command = [BIN / "testbed", "simulate", "--seeds=1", f"--{option}={value}", f"--without-{option}={value}"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=900)
    assert done.returncode != 0 and "leaves none" in done.stderr


@costly
def test_two_runs_of_a_seed_are_equal():
    simulate("--seeds 1 --twice --shapes 3x1 --workloads uploads,copies,events,locks,encryption,buckets,pools")


def test_a_run_does_not_depend_on_its_path_environment_or_logs(folder):
    options = shlex.split("--seed 1 --shapes 3x1 --workloads events,encryption --faults power-cut --clients 2")
    usual = subprocess.run([BIN / "holdfast-sim", *options], capture_output=True, text=True, timeout=900)
    moved = shutil.copy(BIN / "holdfast-sim", folder / "another-name")
    env = {"TZ": "Asia/Tokyo", "RUST_BACKTRACE": "full", "RUST_LOG": "trace", "HOLDFAST_MEMORY": "3GiB"}
    command = [moved, *options, "--log", "info,holdfast_engine=debug"]
    other = subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, timeout=900)
    report = json.loads(usual.stdout)
    assert report["trace"] and report["requests"] > 0, report
    assert json.loads(other.stdout) == report
    assert " s node3 INFO holdfast_daemon::run::readiness: ready" in other.stderr


@costly
def test_a_rolling_restart_never_costs_the_quorum():
    summary = simulate("--seeds 1 --shapes 4x1 --workloads uploads,copies --faults rolling --overlap 1 --clients 4")
    assert "fault: no quorum" not in summary["explained"], summary


@costly
@pytest.mark.parametrize("shape", ["4x1", "1x4"])
def test_a_drive_that_is_rolled_back_is_rebuilt(shape):
    summary = simulate(f"--seeds 1 --shapes {shape} --workloads objects --faults rollback --overlap 1")
    assert summary["faults"]["rollback"] >= 2, summary


@costly
@pytest.mark.parametrize("disaster", [*LOST_NODES.split(","), "full-cluster", "slow-drive", "partial-partition"])
def test_the_advice_of_status_restores_full_redundancy_after_a_disaster(disaster):
    summary = simulate(f"--seeds 1..2 --shapes 4x4 --disasters {disaster}", requests=5)
    assert summary["faults"][disaster] == 2 and summary["rare_paths"]["remedy: hardware"] >= 2, summary
    if disaster == "bad-sector":
        assert summary["rare_paths"]["remedy: deletion"] == 2, summary


@costly
def test_a_wait_that_status_hides_is_caught(folder):
    (report,), printed = run(f"testbed reliability --only controls --bugs wait-hidden --evidence {folder}")
    assert "status shows no problem, but work has waited" in report["violations"][0], printed


@costly
def test_concurrent_writers_all_succeed():
    summary = simulate("--seeds 1 --shapes 4x1 --workloads uploads,writers --faults none --clients 8 --burst 30")
    assert not summary["explained"], summary


def test_a_failure_prints_its_faults_and_a_command_that_replays_it():
    options = "--shapes 1x4 --workloads suspended --faults slow --sabotage null-ranks-oldest"
    summary, printed = run(f"testbed simulate --jobs 1 --until-failure {options}")
    (failure,) = summary["failures"]
    assert failure["replay"] in printed and "fault 0: slow" in printed and "g00000/k" in printed
    assert run(failure["replay"])[0]["failures"] == [failure]


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "bug", QUICK_BUGS + [pytest.param(bug, marks=pytest.mark.long("the search takes minutes")) for bug in SLOW_BUGS]
)
def test_a_planted_bug_is_caught(folder, bug):
    """The command searches a range of seeds, and checks that the seed that fails passes without the bug."""
    (report,), printed = run(f"testbed reliability --only controls --bugs {bug} --evidence {folder}")
    assert report["kind"] == "simulate" and report["violations"], printed


@pytest.mark.long("each bug takes ten runs of two clusters")
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("bug", RECEIVER_BUGS)
def test_at_least_half_of_the_seeds_catch_a_missing_rule_of_the_receiver(folder, bug):
    """Any change to the code changes what a seed does, so a control must not depend on a lucky one."""
    (report,), _ = run(f"testbed reliability --only controls --bugs {bug} --evidence {folder}")
    summary, printed = run(f"testbed {report['command']} --jobs 1 --seeds 11..18 --sabotage {bug}")
    assert len(summary["failures"]) >= 4, printed
