"""Checks the selection against this repository, so that a renamed package or module is noticed."""

import unittest

import affected

WORKSPACE = affected.load()


def selected(*paths):
    return set(affected.select(WORKSPACE, paths).split(" | "))


def runs(path, module):
    return bool(selected(path) & {"all()", "binary(cluster)", *affected.cluster_tests([module])})


class Selection(unittest.TestCase):
    def test_the_rules_name_what_exists(self):
        self.assertLessEqual({*affected.OPTIONAL_PARTS, *affected.STANDALONE}, set(WORKSPACE.packages.values()))
        self.assertLessEqual(affected.USE_ALL_PARTS | affected.USED_BY_ALL, WORKSPACE.cluster_modules_with(""))

    def test_the_engine_and_the_servers_select_the_simulation_and_all_cluster_tests(self):
        for path in ["client/engine/src/lib.rs", "namenode/planner/src/deleted.rs", "proto/proto/fs.proto"]:
            self.assertLessEqual({"binary(simulation)", "binary(cluster)"}, selected(path), path)

    def test_a_gateway_selects_the_tests_that_use_it(self):
        path = "gateway/s3/src/lib.rs"
        modules = ["gateways::s3", "upgrades::released", "several_mounts::explorer", "several_mounts::locking"]
        self.assertEqual([runs(path, module) for module in modules], [True] * 3 + [False])
        self.assertNotIn("binary(simulation)", selected(path))

    def test_a_test_module_selects_those_that_import_it(self):
        self.assertTrue(runs("tests/cluster/support/status_client.rs", "faults::repair"))
        self.assertTrue(runs("tests/cluster/gateways/s3/client.rs", "upgrades::released"))
        self.assertEqual(selected("tests/cluster/space/balance.rs"), affected.cluster_tests(["space::balance"]))

    def test_support_code_that_one_module_uses_selects_only_that(self):
        path = "tests/cluster/support/browser.rs"
        self.assertEqual([runs(path, module) for module in ["monitoring::dashboard", "monitoring::top"]], [True, False])

    def test_a_page_selects_the_tests_that_read_it(self):
        self.assertTrue(runs("docs/tutorial.md", "operating::tutorial"))
        self.assertTrue(runs("README.md", "operating::install"))
        self.assertFalse(runs("docs/internals/glossary.md", "operating::tutorial"))
        self.assertIn("(package(cairn-program) & test(manual::))", selected("docs/limits.md"))
        self.assertIn("(package(cairn-engine) & test(loss::))", selected("docs/reference/mount-failures.md"))

    def test_manifests_and_unknown_paths_select_everything(self):
        for path in ["Cargo.lock", "csi/Cargo.toml", "tests/fixtures/v9/log", "new folder/file"]:
            self.assertEqual(selected("README.md", path), {"all()"}, path)

    def test_no_change_selects_nothing(self):
        self.assertEqual(selected(), {"none()"})
        self.assertEqual(selected("LICENSE"), {"none()"})
