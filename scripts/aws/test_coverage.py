"""Checks that the other tests have used everything in the support table."""

import pathlib
import re

import botocore
import pytest

import conformance

TABLE = pathlib.Path(__file__).parents[2] / "docs/reference/aws-operations.md"

# A task has at most one invocation for each of the five hosts, and the smallest page has ten.
ONE_PAGE = {"DescribeMaintenanceWindowExecutionTaskInvocations"}


def test_every_operation_and_paginator_was_used(request, ssm):
    if request.config.getoption("keyword"):
        pytest.skip("-k selected only some tests")
    supported = set(re.findall(r"^\| `([A-Z]\w+)` \|", TABLE.read_text(), re.MULTILINE))
    assert supported == conformance.succeeded
    assert {name for name in supported - ONE_PAGE if ssm.can_paginate(botocore.xform_name(name))} <= conformance.continued
